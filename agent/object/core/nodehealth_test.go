package core

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestNodeHealthSlowDisk(t *testing.T) {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{
		{Type: NodeDiskSlow, Status: corev1.ConditionTrue, Message: "writes are slow"},
	}}}
	want := "node n2 accepts no new Pods as long as enough other nodes are healthy (DiskSlow): writes are slow"
	if got := strings.Join(nodeHealth(n, nil).Problems, "\n"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestNodeHealthShutdownDrain(t *testing.T) {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}}}
	if got := nodeHealth(n, nil).Problems; len(got) > 0 {
		t.Errorf("healthy node: got problems %q, want none", got)
	}
	if err := SetDrainRequest(n, &DrainRequest{Reason: ReasonShutdown, Until: time.Now().Add(time.Minute)}); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(nodeHealth(n, nil).Problems, "\n"); !strings.HasPrefix(got, "node n2 accepts no new Pods: it was drained for a host shutdown") {
		t.Errorf("drained node: got problems %q, want the shutdown drain", got)
	}
}
