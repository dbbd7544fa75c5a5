package volumes

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestARestorationWaitsForThePodsThatItRestarts(t *testing.T) {
	ended := time.Unix(1000, 0)
	pod := func(name string, change func(*corev1.Pod)) *corev1.Pod {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, CreationTimestamp: metav1.Time{Time: ended}}}
		p.Spec.Volumes = []corev1.Volume{{Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
		p.Status.Phase = corev1.PodRunning
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		if change != nil {
			change(p)
		}
		return p
	}
	ending := pod("db-old", func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: ended} })
	starting := pod("db-new", func(p *corev1.Pod) { p.Status = corev1.PodStatus{Phase: corev1.PodPending} })
	before := pod("job", func(p *corev1.Pod) {
		p.Status, p.CreationTimestamp = corev1.PodStatus{Phase: corev1.PodSucceeded}, metav1.Time{Time: ended.Add(-time.Hour)}
	})
	other := pod("web", func(p *corev1.Pod) { p.Spec.Volumes = nil })
	for name, tt := range map[string]struct {
		pods []*corev1.Pod
		want string
	}{
		"the old one is still ending":  {[]*corev1.Pod{ending, pod("db-new", nil)}, "the end of pod/db-old"},
		"none is made yet":             {[]*corev1.Pod{before, other}, "its Pods to be made again"},
		"the new one is not ready yet": {[]*corev1.Pod{starting}, "pod/db-new"},
		"the new one is ready":         {[]*corev1.Pod{before, pod("db-new", nil), other}, ""},
	} {
		if got := restarting(tt.pods, []string{"wal", "data"}, 1, ended); got != tt.want {
			t.Errorf("%s: it waits for %q, want %q", name, got, tt.want)
		}
	}
}
