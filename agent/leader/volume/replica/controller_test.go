package replica

import (
	"testing"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/scheduling"
)

// All data may be with its next owner before the log has forgotten the last Pod. The node that sent it
// repeats that only every few seconds.
func TestAMoveGoesOnOnceItsLastPodIsForgotten(t *testing.T) {
	for claim, want := range map[string]int{"default/data": 1, "": 0} {
		c := New(&controller.Term{}, Config{})
		pod := &cache.Pod{Shape: &scheduling.Shape{}}
		if claim != "" {
			pod.Shape.Claims = []string{claim}
		}
		c.Controller().Watches.OnPod(pod, nil)
		if got := c.queue.Len(); got != want {
			t.Errorf("after a Pod with the claim %q volumes are looked at %d times, want %d", claim, got, want)
		}
	}
}
