package volumes

import (
	"context"
	"errors"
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

// onStuckDisk has a volume on node n1, and returns what gives that node's disk a condition.
func onStuckDisk(t *testing.T) (*Server, *corev1.PersistentVolume, func(corev1.NodeConditionType, string)) {
	t.Helper()
	store, index := state.New(), uint64(0)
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
	if err := errors.Join(objecttest.SetVolumeCopies(v, []storage.VolumeCopy{{Node: "n2", At: time.Unix(1, 0)}}), objecttest.SetVolumeMove(v, &storage.VolumeMove{To: "n2"})); err != nil {
		t.Fatal(err)
	}
	storage.BindClaim(claim, v)
	put(node, claim, v)
	s := New(&backend.Server{Cfg: backend.Config{Consensus: agreed{store: store}}})
	return s, v, func(of corev1.NodeConditionType, reason string) {
		changed := node.DeepCopy()
		changed.Status.Conditions = []corev1.NodeCondition{{Type: of, Status: corev1.ConditionTrue, Reason: reason}}
		put(changed)
	}
}

func TestWhatReadsAVolumeEndsOnceItsDiskIsKnownToHang(t *testing.T) {
	for name, tt := range map[string]struct {
		bears  func(string) bool
		kind   corev1.NodeConditionType
		reason string
		want   string // empty: it goes on
	}{
		"a copy from a disk that hangs":       {copyBears, core.NodeDiskSlow, core.ReasonDiskHangs, "hangs"},
		"a copy from a slow one":              {copyBears, core.NodeDiskSlow, "DiskTrouble", ""},
		"a copy from a read-only one":         {copyBears, core.NodeDiskReadOnly, "DiskTrouble", ""},
		"a backup from a disk that hangs":     {backupBears, core.NodeDiskSlow, core.ReasonDiskHangs, "hangs"},
		"a backup from one that is read-only": {backupBears, core.NodeDiskReadOnly, "DiskTrouble", "is read-only"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, v, has := onStuckDisk(t)
				back, sent := make(chan struct{}), make(chan error, 1)
				time.AfterFunc(5*time.Second, func() { has(tt.kind, tt.reason) })
				time.AfterFunc(time.Minute, func() { close(back) })
				begin := time.Now()
				err := s.whileDiskAnswers(t.Context(), v, tt.bears, func(_ context.Context, g *gate) error {
					<-back // as a read does that the kernel does not end
					err := g.pass(func() error { return nil })
					sent <- err
					return err
				})
				if tt.want == "" {
					if err != nil {
						t.Errorf("it ends with %v", err)
					}
					return
				}
				if err == nil || !strings.Contains(err.Error(), "the disk of node n1 "+tt.want) || time.Since(begin) > 6*time.Second {
					t.Errorf("after %v it ends with %v", time.Since(begin), err)
				}
				if err := <-sent; err == nil {
					t.Error("what the disk gives later is sent to who waits no more")
				}
			})
		})
	}
}

func TestAMoveFromADiskThatHangsNamesIt(t *testing.T) {
	s, _, has := onStuckDisk(t)
	c, claim := &copier{Server: s}, state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: "default", Name: "data"}
	if now, err := c.movement(claim, "n2"); err != nil || now.GetDone() {
		t.Fatalf("a sound move is told as %v, %v", now, err)
	}
	has(core.NodeDiskSlow, core.ReasonDiskHangs)
	now, err := c.movement(claim, "n2")
	if err != nil || !now.GetDone() || !strings.Contains(now.GetError(), "the disk of node n1 hangs") ||
		!strings.Contains(now.GetHint(), "cut the power of node n1") || !strings.Contains(now.GetHint(), "\"skein volume failover data -n default --node-is-off\"") {
		t.Errorf("it is told as %v, %v", now, err)
	}
}
