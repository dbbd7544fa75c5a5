package connect_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestDataOnLostNodeReportsReplica(t *testing.T) {
	w := apitest.New(t)
	deploy := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "d"}}
	rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-hash", Namespace: "default", UID: "r", OwnerReferences: []metav1.OwnerReference{object.ControllerRef(deploy)}}}
	w.Put(rev)
	putWebPod(w, "web-1", func(p *corev1.Pod) {
		p.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(rev)}
		p.Spec.NodeName = ""
		p.Status.Phase = corev1.PodPending
		p.Spec.Volumes = []corev1.Volume{{Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	})
	putNode(w, "n3", corev1.ConditionUnknown, object.ReasonNodeLost)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n3", UID: "v"}.Object()
	delete(v.Annotations, storage.AnnotationVolumeNew)
	w.Put(objecttest.VolumeState(v, storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n2", At: time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)}}}))
	storage.BindClaim(claim, v)
	w.Put(v)
	w.Put(claim)

	explained, err := w.Explain("deployment", "web")
	if err != nil {
		t.Fatal(err)
	}
	status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for source, text := range map[string]string{"explain": explained, "status": status.GetText()} {
		text = strings.Join(strings.Fields(text), " ") // undo line wrapping
		for _, want := range []string{"persistentvolumeclaim default/data is waiting for node", "the replica on n2 is from 2026-03-01 12:00:00 UTC", `"skein volume failover data -n default --node-is-off"`} {
			if strings.Count(text, want) != 1 {
				t.Errorf("%s should contain %q exactly once:\n%s", source, want, text)
			}
		}
	}
}

func TestEmptyReplicaIsReported(t *testing.T) {
	t.Parallel()
	for files, want := range map[int64]bool{0: false, 1: true, 2: false} { // 0 means that files were not counted
		w := apitest.Start(t)
		putNode(w, "n3", corev1.ConditionUnknown, object.ReasonNodeLost)
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
		v := storage.ProvisionedVolume{Claim: claim, Node: "n3", UID: "v"}.Object()
		delete(v.Annotations, storage.AnnotationVolumeNew)
		w.Put(objecttest.VolumeState(v, storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n2", At: time.Now(), Files: files}}}))
		storage.BindClaim(claim, v)
		w.Put(v)
		w.Put(claim)
		status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(strings.Join(strings.Fields(status.GetText()), " "), "when the volume was empty"); got != want {
			t.Errorf("replica with %d files: reported as empty = %t, want %t:\n%s", files, got, want, status.GetText())
		}
	}
}

func TestStatusListsRemainsOnEachNode(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n3", UID: "n3"}})
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n3", UID: "v"}.Object()
	w.Put(objecttest.VolumeState(v, storage.VolumeState{Quarantined: []storage.QuarantinedData{{Node: "n1", Name: "owner-3", Generation: 3}, {Node: "n2", Name: "owner-1", Generation: 1}, {Node: "n2", Name: "owner-0"}}}))
	storage.BindClaim(claim, v)
	w.Put(v)
	w.Put(claim)
	status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, node := range []string{"n1", "n2"} {
		for _, want := range []string{"node " + node + " still has the data that it held", `delete it with "skein volume rm data -n default --remains ` + node + `"`} {
			if n := strings.Count(status.GetText(), want); n != 1 {
				t.Errorf("status contains %q %d times, want 1:\n%s", want, n, status.GetText())
			}
		}
	}
}

func TestStatusExplainsRecoveryAfterNodeRemoval(t *testing.T) {
	t.Parallel()
	copiedAt := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	for name, tt := range map[string]struct {
		copies      []storage.VolumeReplica
		quarantined []storage.QuarantinedData
		want        []string
	}{
		"with a replica": {
			copies: []storage.VolumeReplica{{Node: "n2", At: copiedAt}},
			want:   []string{"n9, which was removed from the cluster", "the replica on n2 is from 2026-03-01 12:00:00 UTC", `"skein volume failover data -n default --node-is-off"`},
		},
		"with data on a previous owner": {
			copies:      []storage.VolumeReplica{{Node: "n2"}},
			quarantined: []storage.QuarantinedData{{Node: "n1", Name: "owner-1", Generation: 1, Since: copiedAt.Add(time.Hour), Written: copiedAt}, {Node: "n2", Name: "owner-0"}},
			want: []string{
				"there is no complete replica", "node n1 still has the data that it held when it was lost, last written at 2026-03-01 12:00:00 UTC",
				`"skein volume failover data -n default --remains n1 --node-is-off"`, `"skein volume backup data FILE -n default --remains n1"`,
			},
		},
		"without any data": {want: []string{"there is no complete replica"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
			v := storage.ProvisionedVolume{Claim: claim, Node: "n9", UID: "v"}.Object()
			w.Put(objecttest.VolumeState(v, storage.VolumeState{Replicas: tt.copies, Quarantined: tt.quarantined}))
			storage.BindClaim(claim, v)
			w.Put(v)
			w.Put(claim)
			status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
			if err != nil {
				t.Fatal(err)
			}
			explained, err := w.Explain("persistentvolumeclaim", "data")
			if err != nil {
				t.Fatal(err)
			}
			for source, text := range map[string]string{"explain": explained, "status": status.GetText()} {
				text = strings.Join(strings.Fields(text), " ")
				for _, want := range tt.want {
					if !strings.Contains(text, want) {
						t.Errorf("%s does not contain %q:\n%s", source, want, text)
					}
				}
			}
		})
	}
}

func TestNoFailoverHintWithoutReachableReplica(t *testing.T) {
	w := apitest.New(t)
	copiedAt := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "c"}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	w.Put(objecttest.VolumeState(v, storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n3", At: copiedAt}, {Node: "n4", At: copiedAt.Add(-time.Hour)}}}))
	storage.BindClaim(claim, v)
	w.Put(v)
	w.Put(claim)
	status := func() string {
		t.Helper()
		out, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(strings.Fields(out.GetText()), " ")
	}
	putNode(w, "n2", corev1.ConditionUnknown, object.ReasonNodeLost)
	putNode(w, "n3", corev1.ConditionUnknown, object.ReasonNodeLost)
	putNode(w, "n4", corev1.ConditionTrue, "")
	if text := status(); !strings.Contains(text, "the replica on n4 is from 2026-03-01 11:00:00 UTC") || !strings.Contains(text, "skein volume failover data") {
		t.Errorf("the older, reachable replica is not named:\n%s", text)
	}
	putNode(w, "n4", corev1.ConditionUnknown, object.ReasonNodeLost)
	if text := status(); strings.Contains(text, "volume failover") || !strings.Contains(text, "bring back node n2 or n3 or n4, or run \"skein volume restore") {
		t.Errorf("without a reachable replica, want status to suggest bringing back a node instead of a failover:\n%s", text)
	}
}

func TestExplainWorkloadShowsNodeProblems(t *testing.T) {
	w := apitest.New(t)
	deploy := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "d"}}
	w.Put(&object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-hash", Namespace: "default", UID: "r", OwnerReferences: []metav1.OwnerReference{object.ControllerRef(deploy)}}})
	putWebPod(w, "web-1", func(p *corev1.Pod) {
		p.Spec.NodeName = "n3"
		p.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(&object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-hash", UID: "r"}})}
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	})
	for want, conditions := range map[string][]corev1.NodeCondition{
		"No problems found":          {{Type: corev1.NodeReady, Status: corev1.ConditionTrue}, {Type: core.NodeDiskSlow, Status: corev1.ConditionFalse}},
		"its disk is not responding": {{Type: corev1.NodeReady, Status: corev1.ConditionTrue}, {Type: core.NodeDiskSlow, Status: corev1.ConditionTrue, Reason: core.ReasonDiskHangs}},
		"its disk is read-only":      {{Type: corev1.NodeReady, Status: corev1.ConditionTrue}, {Type: core.NodeDiskReadOnly, Status: corev1.ConditionTrue}},
		"it is not ready":            {{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: object.ReasonAgentGone}},
	} {
		w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n3", UID: "u"}, Status: corev1.NodeStatus{Conditions: conditions}})
		text, err := w.Explain("deployment", "web")
		text = strings.Join(strings.Fields(text), " ")
		if err != nil || !strings.Contains(text, want) {
			t.Errorf("explain with conditions %v: error %v; want %q in\n%s", conditions, err, want, text)
		}
	}
}
