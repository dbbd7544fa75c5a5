package volumes

import (
	"context"
	"maps"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// unmeasured reports no usage for any volume.
type unmeasured struct{}

func (unmeasured) VolumeUsage(context.Context, map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	return &skeinv1.VolumeUsageResponse{}, nil
}

func TestDeletedClaimIsListedAsTerminating(t *testing.T) {
	txn := &logv1.Txn{}
	for _, name := range []string{"data", "going"} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID(name)}}
		volume := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v-" + name}.Object()
		storage.BindClaim(claim, volume)
		if name == "going" {
			claim.DeletionTimestamp = &metav1.Time{Time: time.Unix(1e9, 0)}
		}
		for _, obj := range []object.Object{claim, volume} {
			op, err := object.Put(obj, 0)
			if err != nil {
				t.Fatal(err)
			}
			txn.Ops = append(txn.Ops, op)
		}
	}
	store := state.New()
	if err := store.Apply(1, txn); err != nil {
		t.Fatal(err)
	}
	p := &storageHandler{Server: New(&backend.Server{Cfg: backend.Config{Name: "n1", Consensus: staticConsensus{store: store}, Volumes: unmeasured{}}})}
	resp, err := p.ListVolumes(backend.WithCaller(t.Context(), backend.Caller{Role: backend.RoleView}), &skeinv1.ListVolumesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	for _, v := range resp.GetVolumes() {
		got[v.GetClaim()] = v.GetPhase()
	}
	if want := map[string]string{"data": "Bound", "going": "Terminating"}; !maps.Equal(got, want) {
		t.Errorf("got phases %v, want %v", got, want)
	}
}
