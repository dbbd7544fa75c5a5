package node

import (
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/image"
)

// A pull is listed while it runs and shortly afterwards. It is listed only once, even if several
// Pods wait for it, but each Pod gets its own Events.
func TestPullProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		unblock := make(chan struct{})
		w.ensure = func(req imagepull.Request) error {
			req.Watch.Pulling(&image.Progress{})
			<-unblock
			return nil
		}
		defer w.run()()
		w.putObject(newPod("a"))
		w.putObject(newPod("b"))
		advance(0)
		list, changed := w.node.Pulls()
		if len(list) != 1 || list[0].Image != "web" || len(list[0].Pods) != 2 || list[0].Finished {
			t.Fatalf("pulls %+v, want one of web for two Pods", list)
		}
		advance(2 * time.Second)
		close(unblock)
		<-changed
		synctest.Wait()
		list, _ = w.node.Pulls()
		if len(list) != 1 || !list[0].Finished || list[0].Took != 2*time.Second {
			t.Fatalf("pulls %+v, want one that finished after 2s", list)
		}
		advance(10 * time.Second)
		list, _ = w.node.Pulls()
		if len(list) != 0 {
			t.Errorf("pulls %+v, want none after a while", list)
		}
		for _, pod := range []string{"a", "b"} {
			if got := w.reasons(t, pod); !slices.Equal(got, []string{"Pulling", "Pulled", "Started"}) {
				t.Errorf("events of %s = %v, want Pulling, Pulled, Started", pod, got)
			}
		}
	})
}

// An Event reports that a cached image is used because its registry is unreachable.
func TestUnreachableRegistryEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, containertest.RunForever)
		w.ensure = func(req imagepull.Request) error {
			req.Watch.Stale(errors.New("connection refused"))
			return nil
		}
		defer w.run()()
		w.putObject(newPod("a"))
		advance(time.Second)
		if got := w.reasons(t, "a"); !slices.Equal(got, []string{"RegistryUnreachable", "Started"}) {
			t.Errorf("events = %v, want RegistryUnreachable, Started", got)
		}
	})
}

// reasons returns the reasons of the Events about a Pod.
func (w *world) reasons(t *testing.T, pod string) (reasons []string) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, req := range w.reports {
		for _, body := range req.GetEvents() {
			var e corev1.Event
			if err := json.Unmarshal(body, &e); err != nil {
				t.Fatal(err)
			}
			if e.InvolvedObject.Name == pod {
				reasons = append(reasons, e.Reason)
			}
		}
	}
	return reasons
}
