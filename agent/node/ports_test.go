package node

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/runtime/container/containertest"
)

func TestPodWaitsForHostPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		var taken atomic.Bool
		taken.Store(true)
		n := w.newNode()
		n.cfg.Network = fakeNetwork{checkPorts: func() error {
			if taken.Load() {
				return errors.New(`port 22/tcp of this node is taken by "sshd" (process 7)`)
			}
			return nil
		}}
		w.putObject(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"}, Spec: corev1.NodeSpec{PodCIDRs: []string{"10.64.3.0/24"}}})
		defer w.runNode(n)()
		w.putObject(newPod("a"))
		advance(10 * time.Second)
		if got := w.running("a"); len(got) > 0 {
			t.Fatalf("the Pod is running although its port is in use: %v", got)
		}
		state := w.get("a").Status.ContainerStatuses[0].State.Waiting
		if state == nil || state.Reason != reasonPort || state.Message != `port 22/tcp of this node is taken by "sshd" (process 7)` {
			t.Errorf("waiting state = %+v, want HostPortTaken with the cause", state)
		}
		taken.Store(false)
		advance(2 * time.Second)
		if len(w.running("a")) != 1 {
			t.Fatal("the Pod is not running after the port was freed")
		}
		taken.Store(true) // the Pod itself now listens on the port
		advance(time.Minute)
		if len(w.running("a")) != 1 || w.get("a").Status.ContainerStatuses[0].State.Running == nil {
			t.Error("the Pod was stopped because of its own port")
		}
	})
}
