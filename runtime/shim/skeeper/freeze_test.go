//go:build kernel

package main

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

func (w *ward) freezer() *freezer {
	f := newFreezer(w.dir, "this-boot")
	f.now = func() time.Duration { return w.now }
	return f
}

func (w *ward) freeze(until time.Duration) {
	w.t.Helper()
	if err := w.dir.WriteFreeze("pod", shim.Freeze{Boot: "this-boot", Until: until, Groups: []string{w.group}}); err != nil {
		w.t.Fatal(err)
	}
}

func TestAFrozenPodGoesOnAtTheEndWhateverBecameOfTheAgent(t *testing.T) {
	t.Parallel()
	for name, restarted := range map[string]bool{"the same shim": false, "the next shim": true} {
		t.Run(name, func(t *testing.T) {
			w := newWard(t)
			w.runs("to begin with")
			f := w.freezer()
			w.freeze(3 * time.Second)
			if next := f.look(); next > 3*time.Second {
				t.Errorf("it looks again after %v, want 3 s at most", next)
			}
			w.stands("frozen")
			if restarted {
				w.keeper().look(true) // the fence of the new shim leaves it
				f = w.freezer()
				f.look()
				w.stands("frozen, with a new shim")
			}
			w.now = 3 * time.Second
			f.look()
			w.runs("at the end")
		})
	}
}

func TestAFreezeAndALeaseDoNotEndEachOther(t *testing.T) {
	t.Parallel()
	w := newWard(t)
	w.runs("to begin with")
	fence, freezer := w.keeper(), w.freezer()
	w.lease(time.Second, time.Hour)
	w.now = time.Second
	fence.look(false)
	w.freeze(2 * time.Second)
	freezer.look()
	w.now = 2 * time.Second
	freezer.look()
	w.stands("its lease has run out, and the freeze as well")

	w.freeze(4 * time.Second)
	freezer.look()
	w.lease(time.Hour, 2*time.Hour)
	fence.look(false)
	w.stands("its lease was renewed, and the freeze lasts")
	w.now = 4 * time.Second
	freezer.look()
	w.runs("both let it go")
}
