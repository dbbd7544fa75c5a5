package connect_test

import (
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// After "volume failover --remains", the data is listed as quarantined until its node has adopted it.
func TestRemainsThatBecameTheVolumeAreNotDeleted(t *testing.T) {
	w := apitest.New(t)
	putNode(w, "n2", corev1.ConditionTrue, "")
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	delete(v.Annotations, storage.AnnotationVolumeNew)
	v.Annotations[storage.AnnotationVolumeFrom] = "owner-1"
	w.Put(objecttest.VolumeState(v, storage.VolumeState{Quarantined: []storage.QuarantinedData{
		{Node: "n2", Name: "owner-1", Generation: 1, Since: time.Now()},
		{Node: "n3", Name: "owner-2", Generation: 2, Since: time.Now()},
	}}))
	storage.BindClaim(claim, v)
	w.Put(v)
	w.Put(claim)

	status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if text := status.GetText(); strings.Contains(text, "--remains n2") || !strings.Contains(text, "--remains n3") {
		t.Errorf("Status() = %s, %v; want a note only about the data on n3", text, err)
	}

	client := skeinv1connect.NewStorageServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	_, err = client.RemoveRemains(t.Context(), &skeinv1.RemoveRemainsRequest{Claim: "data", Node: "n2"})
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe)
}
