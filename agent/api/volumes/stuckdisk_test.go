package volumes

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// onStuckDisk creates a volume on node n1, and returns a function that sets a disk condition on
// that node.
func onStuckDisk(t *testing.T) (*Server, *corev1.PersistentVolume, func(corev1.NodeConditionType, string)) {
	t.Helper()
	store := state.New()
	var index uint64
	put := func(objects ...object.Object) {
		txn := &logv1.Txn{}
		for _, obj := range objects {
			row, _ := store.Get(object.KeyOf(obj))
			version := uint64(0)
			if row != nil {
				version = row.Version
			}
			op, err := object.Put(obj, version)
			if err != nil {
				t.Fatal(err)
			}
			txn.Ops = append(txn.Ops, op)
		}
		index++
		if err := store.Apply(index, txn); err != nil {
			t.Fatal(err)
		}
	}
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"}}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	moving := objecttest.VolumeState(v, storage.VolumeState{
		Replicas: []storage.VolumeReplica{{Node: "n2", At: time.Unix(1, 0)}},
		Move:     &storage.VolumeMove{To: "n2"},
	})
	storage.BindClaim(claim, v)
	put(node, claim, v, moving)
	s := New(&backend.Server{Cfg: backend.Config{Name: "n1", Consensus: staticConsensus{store: store}, Copies: copyingNode{}}})
	return s, v, func(condition corev1.NodeConditionType, reason string) {
		changed := node.DeepCopy()
		changed.Status.Conditions = []corev1.NodeCondition{{Type: condition, Status: corev1.ConditionTrue, Reason: reason}}
		put(changed)
	}
}

func TestVolumeReadAbortsOnStuckDisk(t *testing.T) {
	for name, tt := range map[string]struct {
		tolerates func(string) bool
		kind      corev1.NodeConditionType
		reason    string
		want      string // empty if the operation succeeds
	}{
		"copy from hung disk":        {copyTolerates, core.NodeDiskSlow, core.ReasonDiskHangs, "is hung"},
		"copy from slow disk":        {copyTolerates, core.NodeDiskSlow, "DiskTrouble", ""},
		"copy from read-only disk":   {copyTolerates, core.NodeDiskReadOnly, "DiskTrouble", ""},
		"backup from hung disk":      {backupTolerates, core.NodeDiskSlow, core.ReasonDiskHangs, "is hung"},
		"backup from read-only disk": {backupTolerates, core.NodeDiskReadOnly, "DiskTrouble", "is read-only"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, v, setCondition := onStuckDisk(t)
				recovered := make(chan struct{})
				sent := make(chan error, 1)
				time.AfterFunc(5*time.Second, func() { setCondition(tt.kind, tt.reason) })
				time.AfterFunc(time.Minute, func() { close(recovered) })
				start := time.Now()
				err := s.whileDiskHealthy(t.Context(), v, tt.tolerates, func(_ context.Context, g *gate) error {
					<-recovered // like an uninterruptible read
					err := g.pass(func() error { return nil })
					sent <- err
					return err
				})
				if tt.want == "" {
					if err != nil {
						t.Errorf("got %v, want no error", err)
					}
					return
				}
				if err == nil || !strings.Contains(err.Error(), "the disk of node n1 "+tt.want) || time.Since(start) > 6*time.Second {
					t.Errorf("whileDiskHealthy() returned after %v with %v; want a stuck-disk error within 6s", time.Since(start), err)
				}
				if err := <-sent; err == nil {
					t.Error("late output passed the gate after the call had returned")
				}
			})
		})
	}
}

func TestMoveReportsHungDisk(t *testing.T) {
	s, _, setCondition := onStuckDisk(t)
	c := &volumeHandler{Server: s}
	claim := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: "default", Name: "data"}
	if progress, err := c.progress(claim, "move", c.describeMove(t.Context(), claim, "n2")); err != nil || progress.GetDone() {
		t.Fatalf("moveProgress() on a healthy disk = %v, %v; want a move in progress", progress, err)
	}
	setCondition(core.NodeDiskSlow, core.ReasonDiskHangs)
	progress, err := c.progress(claim, "move", c.describeMove(t.Context(), claim, "n2"))
	if err != nil || !progress.GetDone() || !strings.Contains(progress.GetError(), "the disk of node n1 is hung") ||
		!strings.Contains(progress.GetHint(), "power off node n1") || !strings.Contains(progress.GetHint(), "\"skein volume failover data -n default --node-is-off\"") {
		t.Errorf("moveProgress() on a hung disk = %v, %v; want an error with a hint to fail over", progress, err)
	}
}
