package replica

import (
	"testing"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/scheduling"
)

// The new owner may have all data before the last Pod is deleted from the store. The old owner
// repeats its report only every few seconds, so the deletion itself must trigger a sync.
func TestPodDeletionTriggersSync(t *testing.T) {
	for claim, want := range map[string]int{"default/data": 1, "": 0} {
		c := New(&controller.Term{}, Config{})
		pod := &cache.Pod{Shape: &scheduling.Shape{}}
		if claim != "" {
			pod.Shape.Claims = []string{claim}
		}
		c.Controller().Watches.OnPod(pod, nil)
		if got := c.queue.Len(); got != want {
			t.Errorf("after deleting a Pod with claim %q: queue length %d, want %d", claim, got, want)
		}
	}
}
