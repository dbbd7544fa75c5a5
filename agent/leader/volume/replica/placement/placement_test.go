package placement

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/targets"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/scheduling/ledger"
)

var now = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

// completeReplica returns a replica of the given age.
func completeReplica(node string, ago time.Duration) storage.VolumeReplica {
	return storage.VolumeReplica{Node: node, At: now.Add(-ago), Bytes: 1 << 30}
}

func setFree(n *model.Node, bytes int64) { n.ReadBalance(ledger.Balance{Free: bytes, ForData: bytes}) }

func TestChooseReplicas(t *testing.T) {
	full := completeReplica("b", time.Hour)
	full.Problem = "no space left on device"
	full.Since = now.Add(-time.Hour)
	for name, tt := range map[string]struct {
		copies   string // the claim's annotation
		existing []storage.VolumeReplica
		change   func(map[string]*model.Node)
		move     string
		want     string
	}{
		"prefers another zone": {want: "c"},
		"two replicas":         {copies: "2", want: "c d"},
		"zero replicas":        {copies: "0", existing: []storage.VolumeReplica{completeReplica("b", 0)}},
		"existing replica stays despite a better node": {existing: []storage.VolumeReplica{completeReplica("b", 0)}, want: "b"},
		"briefly lost node keeps its replica": {
			existing: []storage.VolumeReplica{completeReplica("b", time.Minute)}, want: "b",
			change: func(n map[string]*model.Node) {
				n["b"].Ready = false
				n["b"].Lost = model.ReplaceReplicaAfter - 1
			},
		},
		"long lost replica stays until its replacement is complete": {
			existing: []storage.VolumeReplica{completeReplica("b", time.Hour)}, want: "b c",
			change: func(n map[string]*model.Node) {
				n["b"].Ready = false
				n["b"].Lost = model.ReplaceReplicaAfter
			},
		},
		"replacement is complete": {
			existing: []storage.VolumeReplica{completeReplica("b", time.Hour), completeReplica("c", 0)}, want: "c",
			change: func(n map[string]*model.Node) {
				n["b"].Ready = false
				n["b"].Lost = model.ReplaceReplicaAfter
			},
		},
		"lost node returns before the replacement is complete": {existing: []storage.VolumeReplica{completeReplica("b", time.Hour), {Node: "c"}}, want: "b"},
		"removed node is replaced": {
			existing: []storage.VolumeReplica{completeReplica("gone", 0)}, want: "c",
		},
		"node with a full disk is replaced": {
			existing: []storage.VolumeReplica{full}, want: "b c",
			change: func(n map[string]*model.Node) { n["b"].Unschedulable = true },
		},
		"no node has room": {
			existing: []storage.VolumeReplica{full},
			change: func(n map[string]*model.Node) {
				n["b"].Unschedulable = true
				setFree(n["c"], 1)
				setFree(n["d"], 1)
			}, want: "b",
		},
		"owner is down":            {change: func(n map[string]*model.Node) { n["a"].Ready = false }},
		"cordoned node is skipped": {change: func(n map[string]*model.Node) { n["c"].Unschedulable = true }, want: "d"},
		"prefers more free disk": {change: func(n map[string]*model.Node) {
			n["c"].Unschedulable = true
			setFree(n["b"], 1<<50)
		}, want: "b"},
		"prefers fewer replicas": {change: func(n map[string]*model.Node) {
			n["c"].Unschedulable = true
			n["d"].Replicas = 5
		}, want: "b"},
		"move target gets a replica": {existing: []storage.VolumeReplica{completeReplica("b", 0)}, move: "d", want: "b d"},
		"owner keeps no replica":     {existing: []storage.VolumeReplica{completeReplica("a", 0), completeReplica("b", 0)}, want: "b"},
	} {
		t.Run(name, func(t *testing.T) {
			w := &view.View{Cache: cache.New(slog.New(slog.DiscardHandler), time.Now), Now: now, Nodes: map[string]*model.Node{}}
			p := &Placer{View: w, Txn: txn.New(nil, txn.NewMemory(), now), Targets: &targets.Selector{View: w}}
			for _, n := range []model.Node{{Name: "a", Zone: "1"}, {Name: "b", Zone: "1"}, {Name: "c", Zone: "2"}, {Name: "d", Zone: "1"}} {
				n.Ready = true
				setFree(&n, 100<<30)
				w.Nodes[n.Name] = &n
			}
			setFree(w.Nodes["d"], 100<<30+1) // chosen before b
			if tt.change != nil {
				tt.change(w.Nodes)
			}
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "1"}}
			if tt.copies != "" {
				claim.Annotations = map[string]string{storage.AnnotationCopies: tt.copies}
			}
			v := &model.Volume{PV: storage.ProvisionedVolume{Claim: claim, Node: "a"}.Object(), Claim: claim, Replicas: tt.existing, State: &storage.VolumeState{}}
			v.Group = &model.Group{Volumes: []*model.Volume{v}}
			if tt.move != "" {
				v.Move = &storage.VolumeMove{To: tt.move}
			}
			if err := p.Choose(v); err != nil {
				t.Fatal(err)
			}
			if got := strings.Join(model.ReplicaNodes(v.Replicas), " "); got != tt.want {
				t.Errorf("replicas are on %q, want %q", got, tt.want)
			}
		})
	}
}
