package node

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

// A node that returns from a partition finds that its Pod was replaced under the same name.
func TestReplacementWaitsForRemovedPod(t *testing.T) {
	for name, restart := range map[string]bool{"running agent": false, "restarted agent": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, func(container.Spec) containertest.Process {
					return containertest.Process{Runs: containertest.Forever, TermTime: 1500 * time.Millisecond}
				})
				stop := w.run()
				defer func() { stop() }()
				old := newPod("db", withClaim("v1", nil))
				w.putObject(old)
				advance(time.Second)
				if restart {
					stop()
				}
				w.commit(object.Delete(object.KeyOf(old), object.AnyVersion))
				w.putObject(newPod("db", withClaim("v1", nil), func(p *corev1.Pod) { p.UID = "uid-next" }))
				if restart {
					stop = w.run()
				}
				for range 1000 {
					advance(10 * time.Millisecond)
					if len(w.running("db")) > 0 && len(w.running("next")) > 0 {
						t.Fatal("both Pods run on the volume")
					}
				}
				if len(w.running("next")) != 1 {
					t.Error("the replacement has not started")
				}
			})
		})
	}
}
