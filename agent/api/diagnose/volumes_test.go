package diagnose_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
)

// putDirectory stores the claim "data" with a directory volume on n2, and the nodes n2 and n3.
func putDirectory(w *apitest.World, annotations map[string]string, recorded storage.VolumeState, n2 corev1.NodeCondition) {
	for name, ready := range map[string]corev1.NodeCondition{"n2": n2, "n3": nodeReady} {
		w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "u"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{ready}}})
	}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "default", UID: "data", Annotations: annotations}}
	v := storage.ProvisionedVolume{Claim: claim, Node: "n2", UID: "v"}.Object()
	storage.SetOwnership(v, storage.Ownership{Generation: 1})
	storage.BindClaim(claim, v)
	recorded.Name = v.Name
	recorded.UID = "s"
	recorded.VolumeUID = v.UID
	if recorded.Replicas == nil {
		recorded.Replicas = []storage.VolumeReplica{{Node: "n3", At: time.Now()}}
	}
	w.Put(v)
	w.Put(claim)
	w.Put(&recorded)
}

var (
	nodeReady = corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}
	nodeLost  = corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: object.ReasonNodeLost}
)

func explainClaim(t *testing.T, w *apitest.World) string {
	t.Helper()
	text, err := w.Explain("pvc", "data")
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(strings.Fields(text), " ")
}

func TestDirectoryFailoverIsAnnounced(t *testing.T) {
	t.Parallel()
	const want = "writes after 2026-03-04 05:06:07 UTC were lost"
	for age, notices := range map[time.Duration]int{time.Second: 1, time.Hour: 0} {
		w := apitest.Start(t)
		failover := &storage.VolumeFailover{From: "n3", To: "n2", Cause: "node n3 is lost", At: time.Now().Add(-age), LostAfter: staleSince}
		putDirectory(w, nil, storage.VolumeState{Failover: failover}, nodeReady)
		o := overviewOf(t, w)
		if len(o.Notes) != 1 || !strings.Contains(o.Notes[0], want) || len(o.Notices) != notices || notices > 0 && o.Notices[0].Summary != o.Notes[0] {
			t.Errorf("after %v: got notes %q and notices %+v, want a note and %d notices with %q", age, o.Notes, o.Notices, notices, want)
		}
		if text := explainClaim(t, w); !strings.Contains(text, want) {
			t.Errorf("after %v: the explanation lacks %q: %s", age, want, text)
		}
	}
}

func TestIneffectiveFailoverIsReported(t *testing.T) {
	t.Parallel()
	for want, ready := range map[string]corev1.NodeCondition{"does not fail over automatically yet": nodeReady, "may still be running on n2": nodeLost} {
		w := apitest.Start(t)
		putDirectory(w, map[string]string{storage.AnnotationOnNodeLoss: "copy-after=1m"}, storage.VolumeState{}, ready)
		if notes := strings.Join(overviewOf(t, w).Notes, "\n"); !strings.Contains(notes, want) {
			t.Errorf("the notes lack %q: %s", want, notes)
		}
		if text := explainClaim(t, w); !strings.Contains(text, want) {
			t.Errorf("the explanation lacks %q: %s", want, text)
		}
	}
}

func TestStaleReplicaFollowsAssignedInterval(t *testing.T) {
	t.Parallel()
	for interval, want := range map[time.Duration]bool{0: false, 10 * time.Second: true} {
		w := apitest.Start(t)
		putDirectory(w, nil, storage.VolumeState{Replicas: []storage.VolumeReplica{{Node: "n3", At: time.Now().Add(-10 * time.Minute)}}}, nodeReady)
		w.Put(&storage.VolumeAssignment{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "a"}, Volumes: map[string]storage.NodeVolume{"pvc-data": {Interval: interval}}})
		if problems := strings.Join(overviewOf(t, w).Summaries, "\n"); strings.Contains(problems, "no recent replica") != want {
			t.Errorf("interval %v: got problems %q, want a stale replica: %t", interval, problems, want)
		}
	}
}

func TestSharedWritesAreAWarning(t *testing.T) {
	t.Parallel()
	for shared, want := range map[string]bool{"": true, "true": false} {
		w := apitest.Start(t)
		putDirectory(w, map[string]string{storage.AnnotationShared: shared}, storage.VolumeState{}, nodeReady)
		d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "d"}}
		d.Spec.Replicas = new(int32(2))
		d.Spec.Template.Spec = corev1.PodSpec{
			Containers: []corev1.Container{{Name: "db", VolumeMounts: []corev1.VolumeMount{{Name: "v"}}}},
			Volumes:    []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}},
		}
		object.Default(d)
		w.Put(d)
		const text = "deployment default/db: 2 replicas write to the claim data"
		o := overviewOf(t, w)
		if strings.Contains(strings.Join(o.Warnings, "\n"), text) != want {
			t.Errorf("shared = %q: got warnings %q, want one about the claim: %t", shared, o.Warnings, want)
		}
		if strings.Contains(strings.Join(o.Summaries, "\n"), text) {
			t.Errorf("shared = %q: got problems %q, which would fail status --check", shared, o.Summaries)
		}
	}
}
