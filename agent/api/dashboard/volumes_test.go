package dashboard_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func TestApplicationShowsMirror(t *testing.T) {
	f := populated(t)
	f.MustApply(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}}, template: {metadata: {labels: {app: db}},
  spec: {containers: [{name: db, image: db}], volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}}}`)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	storage.SetOwnership(v, storage.Ownership{Generation: 1, Mirrored: true})
	storage.BindClaim(claim, v)
	record := mirrorstate.New(0, 1<<30, mirrorstate.Member{Image: "a", Node: "n2"}, mirrorstate.Member{Image: "b", Node: "n1"})
	f.Put(v)
	f.Put(claim)
	f.Put(&storage.VolumeState{ObjectMeta: metav1.ObjectMeta{Name: v.Name, UID: "s"}, VolumeUID: v.UID, Mirror: &storage.MirrorState{Record: record}})
	page := awaitContent(t, f.user("view", "").stream("app?ns=default&kind=deployment&name=db"), "mirror on n1, in sync")
	wantText(t, page, "node n2 was removed")
}
