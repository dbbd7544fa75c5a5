package replica

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object/storage"
)

var now = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

// completeReplica returns a replica of the given age.
func completeReplica(node string, ago time.Duration) storage.VolumeReplica {
	return storage.VolumeReplica{Node: node, At: now.Add(-ago), Bytes: 1 << 30}
}

func TestChooseReplicas(t *testing.T) {
	full := completeReplica("b", time.Hour)
	full.Problem = "no space left on device"
	full.Since = now.Add(-time.Hour)
	for name, tt := range map[string]struct {
		copies   string // the claim's annotation
		existing []storage.VolumeReplica
		change   func(map[string]*node)
		move     string
		want     string
	}{
		"prefers another zone": {want: "c"},
		"two replicas":         {copies: "2", want: "c d"},
		"zero replicas":        {copies: "0", existing: []storage.VolumeReplica{completeReplica("b", 0)}},
		"existing replica stays despite a better node": {existing: []storage.VolumeReplica{completeReplica("b", 0)}, want: "b"},
		"briefly lost node keeps its replica": {
			existing: []storage.VolumeReplica{completeReplica("b", time.Minute)}, want: "b",
			change: func(n map[string]*node) {
				n["b"].ready = false
				n["b"].lost = replaceReplicaAfter - 1
			},
		},
		"long lost replica stays until its replacement is complete": {
			existing: []storage.VolumeReplica{completeReplica("b", time.Hour)}, want: "b c",
			change: func(n map[string]*node) {
				n["b"].ready = false
				n["b"].lost = replaceReplicaAfter
			},
		},
		"replacement is complete": {
			existing: []storage.VolumeReplica{completeReplica("b", time.Hour), completeReplica("c", 0)}, want: "c",
			change: func(n map[string]*node) {
				n["b"].ready = false
				n["b"].lost = replaceReplicaAfter
			},
		},
		"lost node returns before the replacement is complete": {existing: []storage.VolumeReplica{completeReplica("b", time.Hour), {Node: "c"}}, want: "b"},
		"removed node is replaced": {
			existing: []storage.VolumeReplica{completeReplica("gone", 0)}, want: "c",
		},
		"node with a full disk is replaced": {
			existing: []storage.VolumeReplica{full}, want: "b c",
			change: func(n map[string]*node) { n["b"].unschedulable = true },
		},
		"no node has room": {
			existing: []storage.VolumeReplica{full},
			change: func(n map[string]*node) {
				n["b"].unschedulable = true
				n["c"].free = 1
				n["d"].free = 1
			}, want: "b",
		},
		"owner is down":            {change: func(n map[string]*node) { n["a"].ready = false }},
		"cordoned node is skipped": {change: func(n map[string]*node) { n["c"].unschedulable = true }, want: "d"},
		"prefers more free disk": {change: func(n map[string]*node) {
			n["c"].unschedulable = true
			n["b"].free = 1 << 50
		}, want: "b"},
		"prefers fewer replicas": {change: func(n map[string]*node) {
			n["c"].unschedulable = true
			n["d"].replicas = 5
		}, want: "b"},
		"move target gets a replica": {existing: []storage.VolumeReplica{completeReplica("b", 0)}, move: "d", want: "b d"},
		"owner keeps no replica":     {existing: []storage.VolumeReplica{completeReplica("a", 0), completeReplica("b", 0)}, want: "b"},
	} {
		t.Run(name, func(t *testing.T) {
			p := &pass{term: &controller.Term{Cache: cache.New(slog.New(slog.DiscardHandler), time.Now)}, now: now, nodes: map[string]*node{}}
			for _, n := range []node{{name: "a", zone: "1"}, {name: "b", zone: "1"}, {name: "c", zone: "2"}, {name: "d", zone: "1"}} {
				n.ready = true
				n.free = 100 << 30
				p.nodes[n.name] = &n
			}
			p.nodes["d"].free++ // chosen before b
			if tt.change != nil {
				tt.change(p.nodes)
			}
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "1"}}
			if tt.copies != "" {
				claim.Annotations = map[string]string{storage.AnnotationCopies: tt.copies}
			}
			v := &volume{pv: storage.ProvisionedVolume{Claim: claim, Node: "a"}.Object(), claim: claim, replicas: tt.existing, state: &storage.VolumeState{}}
			v.group = &group{volumes: []*volume{v}}
			if tt.move != "" {
				v.move = &storage.VolumeMove{To: tt.move}
			}
			if err := p.chooseReplicas(v); err != nil {
				t.Fatal(err)
			}
			if got := strings.Join(replicaNodes(v.replicas), " "); got != tt.want {
				t.Errorf("replicas are on %q, want %q", got, tt.want)
			}
		})
	}
}
