package state

import (
	"slices"

	"github.com/skein-dev/skein/internal/signals/notify"
)

// Watch signals changes to the rows that match its selectors. Close it after use.
type Watch struct {
	store     *Store
	selectors []Selector
	c         notify.Signal
	late      notify.Signal // like c, for Late selectors

	// The fields below are guarded by the store's mutex. The store's writer sets pending under the
	// write lock. The watch's single reader clears it under the read lock, which is safe because no
	// other reader accesses it.
	pending uint64 // ring position of the first unread change; 0 if none
	laps    bool   // also signal on each lap of the ring
}

// Changed returns a Watch for future changes to rows that match any of the selectors.
func (s *Store) Changed(selectors ...Selector) *Watch {
	return s.watch(selectors, false)
}

func (s *Store) watch(selectors []Selector, laps bool) *Watch {
	w := &Watch{store: s, selectors: selectors, c: notify.New(), late: notify.New(), laps: laps}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.watches.add(w)
	return w
}

// C returns a channel that is signaled after a matching change, a restore or a new store ID. It
// always returns the same channel. Signals are coalesced and may be spurious, so the receiver must
// re-read the store.
func (w *Watch) C() <-chan struct{} { return w.c }

// Close stops the watch. C may still deliver a signal that was already pending.
func (w *Watch) Close() {
	w.store.mu.Lock()
	defer w.store.mu.Unlock()
	w.store.watches.remove(w)
}

func (w *Watch) signal() { w.c.Notify() }

// mark records a change. A late change wakes the reader only if it is the first unread one. Every
// node's stream selects all Nodes, so each change of a Node would otherwise wake them all.
func (w *Watch) mark(at uint64, late bool) {
	first := w.pending == 0
	if first {
		w.pending = at
	}

	switch {
	case !late:
		w.c.Notify()
	case first:
		w.late.Notify()
	}
}

// take returns the position of the first change since the previous call, or 0.
func (w *Watch) take() uint64 {
	at := w.pending
	w.pending = 0
	return at
}

// scope is a selector without its kind.
type scope struct{ namespace, index string }

// kindWatches indexes the watches of one kind by scope. The counts let notify skip unnecessary
// lookups.
type kindWatches struct {
	scopes                       map[scope]map[*Watch]bool // whether the selector is Late
	byNamespace, byIndex, byBoth int
}

// watches indexes watches by kind, so that a change visits only the watches that it affects.
type watches map[string]*kindWatches

func (ws watches) add(w *Watch) {
	for _, sel := range w.selectors {
		k := ws[sel.Kind]
		if k == nil {
			k = &kindWatches{scopes: make(map[scope]map[*Watch]bool)}
			ws[sel.Kind] = k
		}
		at := scope{sel.Namespace, sel.Index}
		if k.scopes[at] == nil {
			k.scopes[at] = make(map[*Watch]bool)
			k.count(at, 1)
		}
		late, exists := k.scopes[at][w]
		k.scopes[at][w] = sel.Late && (late || !exists)
	}
}

func (ws watches) remove(w *Watch) {
	for _, sel := range w.selectors {
		k := ws[sel.Kind]
		at := scope{sel.Namespace, sel.Index}
		if k == nil || k.scopes[at] == nil {
			continue
		}
		delete(k.scopes[at], w)
		if len(k.scopes[at]) == 0 {
			delete(k.scopes, at)
			k.count(at, -1)
		}
		if len(k.scopes) == 0 {
			delete(ws, sel.Kind)
		}
	}
}

// count adjusts the number of scopes that have the same shape as s.
func (k *kindWatches) count(s scope, n int) {
	switch {
	case s.namespace != "" && s.index != "":
		k.byBoth += n
	case s.namespace != "":
		k.byNamespace += n
	case s.index != "":
		k.byIndex += n
	}
}

// notify marks the watches that select either row of the change at the given position.
func (ws watches) notify(at uint64, old, row *Row) {
	for _, r := range [2]*Row{old, row} {
		if r == nil {
			continue
		}
		ws[r.Key.Kind].notify(at, r)
		ws[AllKinds].notify(at, r)
	}
}

func (k *kindWatches) notify(at uint64, r *Row) {
	if k == nil {
		return
	}
	namespace := r.Key.Namespace
	k.mark(at, scope{})
	if k.byNamespace > 0 {
		k.mark(at, scope{namespace: namespace})
	}
	if k.byIndex == 0 && k.byBoth == 0 {
		return
	}
	for _, index := range r.Index {
		k.mark(at, scope{index: index})
		if k.byBoth > 0 {
			k.mark(at, scope{namespace, index})
		}
	}
}

func (k *kindWatches) mark(at uint64, s scope) {
	for w, late := range k.scopes[s] {
		w.mark(at, late)
	}
}

// all signals every watch.
func (ws watches) all() {
	ws.each((*Watch).signal)
}

// lap signals the watches that subscribed to laps. A lap counts as a late change for a watch that
// has a Late selector, so that the streams of all nodes do not send at the same moment.
func (ws watches) lap() {
	ws.each(func(w *Watch) {
		switch {
		case !w.laps:
		case slices.ContainsFunc(w.selectors, func(s Selector) bool { return s.Late }):
			w.late.Notify()
		default:
			w.signal()
		}
	})
}

func (ws watches) each(do func(*Watch)) {
	for _, k := range ws {
		for _, set := range k.scopes {
			for w := range set {
				do(w)
			}
		}
	}
}
