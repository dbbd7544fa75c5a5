package volumes

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// staticConsensus serves a fixed store.
type staticConsensus struct {
	backend.Consensus
	store *state.Store
}

func (a staticConsensus) Store() *state.Store { return a.store }

func TestNewVolumeCanBeBackedUp(t *testing.T) {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data", UID: "c"}}
	volume := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object() // not yet marked as used by the leader
	storage.BindClaim(claim, volume)
	txn := &logv1.Txn{}
	for _, obj := range []object.Object{claim, volume} {
		op, err := object.Put(obj, 0)
		if err != nil {
			t.Fatal(err)
		}
		txn.Ops = append(txn.Ops, op)
	}
	store := state.New()
	if err := store.Apply(1, txn); err != nil {
		t.Fatal(err)
	}
	s := New(&backend.Server{Cfg: backend.Config{Consensus: staticConsensus{store: store}}})
	if src, node, err := s.source("default", "data"); err != nil || node != "n1" || src.GetVolume() != volume.Name {
		t.Errorf("source() = %v on %q, %v; want the new volume on n1", src, node, err)
	}
}
