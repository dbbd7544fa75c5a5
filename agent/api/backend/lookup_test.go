package backend

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestFitnessRanksTerminatingPodsLast(t *testing.T) {
	ready := []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	terminating := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "terminating", DeletionTimestamp: &metav1.Time{}}, Status: corev1.PodStatus{Conditions: ready}}
	starting := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "starting"}}
	running := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "ready"}, Status: corev1.PodStatus{Conditions: ready}}
	pods := []*corev1.Pod{running, terminating, starting}
	slices.SortFunc(pods, func(a, b *corev1.Pod) int { return fitness(a) - fitness(b) })
	if pods[0] != terminating || pods[1] != starting || pods[2] != running {
		t.Errorf("got order %s, %s, %s; want terminating, starting, ready", pods[0].Name, pods[1].Name, pods[2].Name)
	}
}
