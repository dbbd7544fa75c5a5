package container

import (
	"maps"
	"slices"
	"sync"

	"github.com/skein-dev/skein/internal/signals/notify"
)

// Watches is a Driver's set of open watches. The zero value is an empty set.
type Watches struct {
	mu   sync.Mutex
	pods map[*Watch]map[string]bool // changed Pods not yet returned by Take
}

// A Watch collects the Pods whose containers have started, exited or been removed. Close it after
// use.
type Watch struct {
	set *Watches
	c   notify.Signal
}

// Watch opens a new watch.
func (ws *Watches) Watch() *Watch {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.pods == nil {
		ws.pods = map[*Watch]map[string]bool{}
	}
	w := &Watch{set: ws, c: notify.New()}
	ws.pods[w] = map[string]bool{}
	return w
}

// Notify records a change to a Pod in every watch. Call it after the change is visible to List.
func (ws *Watches) Notify(pod string) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for w, pods := range ws.pods {
		pods[pod] = true
		w.c.Notify()
	}
}

// C returns a channel that receives a value when Take may have new results.
func (w *Watch) C() <-chan struct{} { return w.c }

// Take returns the Pods that have changed since the previous call.
func (w *Watch) Take() []string {
	w.set.mu.Lock()
	defer w.set.mu.Unlock()
	pods := slices.Sorted(maps.Keys(w.set.pods[w]))
	clear(w.set.pods[w])
	return pods
}

// Close stops the watch.
func (w *Watch) Close() {
	w.set.mu.Lock()
	defer w.set.mu.Unlock()
	delete(w.set.pods, w)
}
