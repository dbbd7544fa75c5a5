package volumes

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestRestoreWaitsForRestartedPods(t *testing.T) {
	deletedAt := time.Unix(1000, 0)
	pod := func(name string, change func(*corev1.Pod)) *corev1.Pod {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, CreationTimestamp: metav1.Time{Time: deletedAt}}}
		p.Spec.Volumes = []corev1.Volume{{Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
		p.Status.Phase = corev1.PodRunning
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		if change != nil {
			change(p)
		}
		return p
	}
	terminating := pod("db-old", func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: deletedAt} })
	starting := pod("db-new", func(p *corev1.Pod) { p.Status = corev1.PodStatus{Phase: corev1.PodPending} })
	finishedEarlier := pod("job", func(p *corev1.Pod) {
		p.Status = corev1.PodStatus{Phase: corev1.PodSucceeded}
		p.CreationTimestamp = metav1.Time{Time: deletedAt.Add(-time.Hour)}
	})
	other := pod("web", func(p *corev1.Pod) { p.Spec.Volumes = nil })
	for name, tt := range map[string]struct {
		pods []*corev1.Pod
		want string
	}{
		"old Pod terminating": {[]*corev1.Pod{terminating, pod("db-new", nil)}, "termination of pod/db-old"},
		"no new Pod yet":      {[]*corev1.Pod{finishedEarlier, other}, "the Pods to be recreated"},
		"new Pod not ready":   {[]*corev1.Pod{starting}, "pod/db-new"},
		"new Pod ready":       {[]*corev1.Pod{finishedEarlier, pod("db-new", nil), other}, ""},
	} {
		if got := pendingRestart(tt.pods, []string{"wal", "data"}, 1, deletedAt); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
