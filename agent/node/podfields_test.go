package node

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

func TestProcessFieldsReachDriver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		specs := make(chan container.Spec, 1)
		w := newWorld(t, func(spec container.Spec) containertest.Process {
			specs <- spec
			return containertest.RunForever(spec)
		})
		defer w.run()()
		w.putObject(newPod("a", func(p *corev1.Pod) {
			c := &p.Spec.Containers[0]
			c.WorkingDir = "/srv"
			c.TerminationMessagePath = "/tmp/why"
			c.Stdin = true
			c.StdinOnce = true
			c.TTY = true
			c.Lifecycle = &corev1.Lifecycle{StopSignal: new(corev1.SIGQUIT)}
		}))
		advance(time.Second)
		if got := <-specs; got.Cwd != "/srv" || got.MessagePath != "/tmp/why" || !got.Stdin || !got.StdinOnce || !got.TTY || got.StopSignal != "SIGQUIT" {
			t.Errorf("spec = %+v, want the container's directory, message path, stdin, terminal and stop signal", got)
		}
	})
}
