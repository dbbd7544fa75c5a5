package connect_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestClaimRestoredWithoutDataSuggestsRestore(t *testing.T) {
	old := apitest.New(t)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "v"}.Object()
	storage.BindClaim(claim, v)
	old.Put(v)
	old.Put(claim)

	w := apitest.Start(t)
	out, err := w.RestoreSnapshot(old.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{})
	if err != nil {
		t.Fatal(err)
	}
	outputs := map[string]string{}
	for _, a := range out.GetApplied() {
		outputs["restore"] += a.GetAction() + "\n"
	}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "p"}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	w.Put(pod)
	status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	outputs["status"] = status.GetText()
	for _, ref := range []string{"pod/db", "persistentvolumeclaim/data"} {
		kind, name, _ := strings.Cut(ref, "/")
		if outputs[ref], err = w.Explain(kind, name); err != nil {
			t.Fatal(err)
		}
	}
	for source, text := range outputs {
		text = strings.Join(strings.Fields(text), " ")
		if strings.Count(text, `"skein volume restore data FILE -n default"`) != 1 {
			t.Errorf("%s should mention the restore command exactly once: %s", source, text)
		}
	}

	client := skeinv1connect.NewStorageServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	list, err := client.ListVolumes(t.Context(), &skeinv1.ListVolumesRequest{Claims: []string{"data"}})
	if err != nil || len(list.GetVolumes()) != 1 || list.GetVolumes()[0].GetPhase() != "Lost" || !list.GetVolumes()[0].GetMine() {
		t.Errorf("ListVolumes() = %v, %v; want one Lost volume that belongs to the claim", list.GetVolumes(), err)
	}
}

func TestStatusGroupsClaimsWithoutData(t *testing.T) {
	w := apitest.New(t)
	for _, name := range []string{"a", "b", "c", "d", "e", "f", "g"} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}}
		claim.Spec.VolumeName = "pvc-elsewhere-" + name
		w.Put(claim)
	}
	status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Join(strings.Fields(status.GetText()), " ")
	if strings.Count(text, "skein volume restore") != 1 || !strings.Contains(text, "default/a, default/b, default/c, default/d, default/e and 2 more have no data") {
		t.Errorf("want status to list the claims without data in one message: %s", text)
	}
}
