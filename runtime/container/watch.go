package container

import (
	"maps"
	"slices"
	"sync"

	"github.com/skein-dev/skein/internal/notify"
)

// Watches is how a Driver tells of which Pods List would answer differently. The zero value has no watch.
type Watches struct {
	mu   sync.Mutex
	pods map[*Watch]map[string]bool // not taken yet
}

// A Watch collects the Pods whose containers have started, ended or were removed. Close it after use.
type Watch struct {
	of *Watches
	c  notify.Signal
}

// Watch begins one.
func (all *Watches) Watch() *Watch {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.pods == nil {
		all.pods = map[*Watch]map[string]bool{}
	}
	w := &Watch{of: all, c: notify.New()}
	all.pods[w] = map[string]bool{}
	return w
}

// Tell is called once List answers differently of a Pod.
func (all *Watches) Tell(pod string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for w, pods := range all.pods {
		pods[pod] = true
		w.c.Notify()
	}
}

// C delivers a signal when Take may have something to tell.
func (w *Watch) C() <-chan struct{} { return w.c }

// Take returns the Pods that have changed since it was last called.
func (w *Watch) Take() []string {
	w.of.mu.Lock()
	defer w.of.mu.Unlock()
	pods := slices.Sorted(maps.Keys(w.of.pods[w]))
	clear(w.of.pods[w])
	return pods
}

// Close ends the watch.
func (w *Watch) Close() {
	w.of.mu.Lock()
	defer w.of.mu.Unlock()
	delete(w.of.pods, w)
}
