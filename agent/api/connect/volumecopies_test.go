package connect_test

import (
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// putNode stores a Node with the given Ready condition.
func putNode(w *apitest.World, name string, ready corev1.ConditionStatus, reason string) {
	w.Put(&corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: "u"},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready, Reason: reason}}},
	})
}

func TestRemoveNodeConsidersReplicas(t *testing.T) {
	w := apitest.New(t)
	putNode(w, "n2", corev1.ConditionTrue, "")
	putNode(w, "n3", corev1.ConditionTrue, "")
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	delete(v.Annotations, storage.AnnotationVolumeNew)
	w.Put(objecttest.VolumeState(v, storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n3", At: time.Now().Add(-2 * time.Hour), Problem: "it failed"}}}))
	storage.BindClaim(claim, v)
	w.Put(v)
	w.Put(claim)
	remove := func(node string) (*skeinv1.RemoveNodeResponse, error) {
		return w.Root.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: node, Force: true})
	}

	status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if err != nil || !strings.Contains(status.GetText(), "default/data (the newest replica is 120m old: it failed)") {
		t.Errorf("Status() = %v, %v; want the stale replica reported", status.GetText(), err)
	}
	text, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "pvc", Name: "data"}})
	if err != nil || !strings.Contains(text.GetText(), "n3: 120m old") {
		t.Errorf("Describe() = %v, %v; want the age of the replica on n3", text.GetText(), err)
	}

	_, err = remove("n2")
	if info := apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe); !strings.Contains(err.Error(), "newer data for persistentvolumeclaim default/data") || !strings.Contains(info.GetHint(), "--move-volumes") {
		t.Errorf("removing the node with the newest data: got %v with hint %q; want a hint about --move-volumes", err, info.GetHint())
	}
	putNode(w, "n2", corev1.ConditionUnknown, object.ReasonNodeLost)
	_, err = remove("n3")
	if info := apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe); !strings.Contains(err.Error(), "only copy of the data in persistentvolumeclaim default/data") ||
		!strings.Contains(info.GetHint(), "if node n2 is powered off, fail over to this replica with \"skein volume failover data "+
			"-n default --node-is-off\"") {
		t.Errorf("removing the node with the last replica: got %v with hint %q; want a hint to fail over", err, info.GetHint())
	}
	done, err := remove("n2")
	if err != nil || !strings.Contains(done.GetMessage(), "skein volume failover data -n default --node-is-off") || !strings.Contains(done.GetMessage(), "the replica on n3 is from ") {
		t.Errorf("removing the lost node = %v, %v; want failover instructions", done.GetMessage(), err)
	}
	if _, exists := w.Consensus.Store().Get(object.KeyOf(v)); !exists {
		t.Error("the volume was deleted with its node although it has a replica")
	}
}

func TestDeletedDataDoesNotBlockRemovingLostNode(t *testing.T) {
	w := apitest.New(t)
	putNode(w, "n2", corev1.ConditionTrue, "")
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "old", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	storage.ReleaseVolume(v, time.Now().Add(time.Hour))
	w.Put(v)
	remove := func() (*skeinv1.RemoveNodeResponse, error) {
		return w.Root.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: "n2", Force: true})
	}
	_, err := remove()
	if info := apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitUnsafe); !strings.Contains(info.GetHint(), "skein volume undelete") {
		t.Errorf("removing a ready node: got %v with hint %q; want a hint about undelete", err, info.GetHint())
	}
	putNode(w, "n2", corev1.ConditionUnknown, object.ReasonNodeLost)
	done, err := remove()
	if err != nil || !strings.Contains(done.GetMessage(), "the data of persistentvolumeclaim default/old (deleted) is lost") {
		t.Errorf("removing the lost node = %v, %v; want the deleted claim's data reported as lost", done.GetMessage(), err)
	}
}

func TestGroupFailoverSuggestsOneCommand(t *testing.T) {
	w := apitest.New(t)
	putNode(w, "n2", corev1.ConditionUnknown, object.ReasonNodeLost)
	putNode(w, "n3", corev1.ConditionTrue, "")
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "db-0", Namespace: "default", UID: "p"}, Spec: corev1.PodSpec{NodeName: "n2"}}
	for _, name := range []string{"data", "log", "other"} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)}}
		v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v-" + name}.Object()
		w.Put(objecttest.VolumeState(v, storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n3", At: time.Now()}}}))
		storage.BindClaim(claim, v)
		w.Put(v)
		w.Put(claim)
		if name != "other" {
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}})
		}
	}
	w.Put(pod)
	status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if text := strings.Join(strings.Fields(status.GetText()), " "); strings.Count(text, "skein volume failover") != 2 || !strings.Contains(text, "it fails over together with persistentvolumeclaim/") {
		t.Errorf("want status to suggest one failover command per group: %s", text)
	}
	done, err := w.Root.RemoveNode(t.Context(), &skeinv1.RemoveNodeRequest{Node: "n2"})
	if err != nil {
		t.Fatal(err)
	}
	text := done.GetMessage()
	if !strings.Contains(text, "fail over default/data, default/log with") || strings.Count(text, "skein volume failover") != 2 {
		t.Errorf("RemoveNode() message = %q, want one failover command per group", text)
	}
	if !strings.Contains(text, "cannot tolerate a voter failure") {
		t.Errorf("no warning that too few nodes remain: %q", text)
	}
}
