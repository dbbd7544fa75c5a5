package ephemeral_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// scratch adds an ephemeral volume to a Pod spec.
func scratch(s *corev1.PodSpec) {
	s.Volumes = []corev1.Volume{{Name: "scratch", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"kind": "scratch"}},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Resources:   corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}},
		},
	}}}}}
}

// claimNames returns the names of all claims, and of the claims whose volumes are not being
// deleted.
func claimNames(w *leadertest.World) (claims, volumes []string) {
	for _, row := range w.Store.List(object.KindPersistentVolumeClaim, "", "") {
		claims = append(claims, row.Key.Name)
	}
	for _, row := range w.Store.List(object.KindPersistentVolume, "", "") {
		if v := leadertest.Decode[corev1.PersistentVolume](w, row); v.DeletionTimestamp == nil {
			volumes = append(volumes, v.Spec.ClaimRef.Name)
		}
	}
	slices.Sort(claims)
	slices.Sort(volumes)
	return claims, volumes
}

func TestEphemeralClaimLifecycle(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		check := func(when string) {
			t.Helper()
			var want []string
			for _, p := range w.Pods() {
				want = append(want, p.Name+"-scratch")
				if v, err := core.PodVolumeOf(p, p.Name+"-scratch"); err != nil || v.ID == "" {
					t.Errorf("%s: pod %s has volume %+v and error %v, want a volume ID", when, p.Name, v, err)
				}
			}
			slices.Sort(want)
			if claims, volumes := claimNames(w); !slices.Equal(claims, want) || !slices.Equal(volumes, want) {
				t.Errorf("%s: got claims %v and volumes for %v, want %v", when, claims, volumes, want)
			}
		}
		w.Deploy("web", 3, "web:v1", func(d *appsv1.Deployment) { scratch(&d.Spec.Template.Spec) })
		w.Settle()
		w.WantComplete("web", 3)
		if got := w.PodsByNode(); len(got) != 3 {
			t.Errorf("got Pods on %v, want three nodes", got)
		}
		check("at first")

		before := w.Pods()[0]
		w.Delete(object.KeyOf(before))
		time.Sleep(time.Minute)
		w.WantComplete("web", 3)
		check("after deleting a Pod")

		w.StopLeader()
		w.Delete(object.KeyOf(w.Pods()[0]))
		w.StartLeader()
		time.Sleep(time.Minute)
		w.WantComplete("web", 3)
		check("after deleting a Pod without a leader")
	})
}

func TestPodWaitsOnClaimNameConflict(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutClaim("job-scratch", corev1.ReadWriteOnce)
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "job", Namespace: "default", UID: "job"}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "job:v1"}}}}
		scratch(&pod.Spec)
		w.Put(pod)
		time.Sleep(time.Minute)
		if got := w.PodsByNode(); got[""] != 1 {
			t.Errorf("Pod was scheduled with an unrelated claim: %v", got)
		}
		if w.Events("job")["FailedCreate"] == 0 {
			t.Errorf("got events %v, want FailedCreate", w.Events("job"))
		}
		if why, _ := w.Leader().Refusal(object.KeyOf(pod)); why == nil || !strings.Contains(why.String(), "default/job-scratch exists but is not owned by the Pod") {
			t.Errorf("got refusal %v, want it to say that the Pod does not own the claim", why)
		}
		w.Delete(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: "default", Name: "job-scratch"})
		time.Sleep(time.Minute)
		if got := w.PodsByNode(); got[""] != 0 {
			t.Errorf("Pod is still pending after the name was freed: %v", got)
		}
	})
}
