//go:build kernel

package image

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// skipWaits makes the store call during instead of each wait.
func skipWaits(s *Store, during func()) {
	s.after = func(time.Duration) <-chan time.Time {
		during()
		return time.After(0)
	}
}

// crashInto is like crash, for a boot with the given ID.
func (w *crashFixture) crashInto(boot string) *Store {
	w.t.Helper()
	must(w.t, os.WriteFile(filepath.Join(w.dir, bootIDFile), []byte("an earlier run"), 0o600))
	return open(w.t, w.dir, func(o *Options) { o.BootID = boot })
}

func TestOnlyUnsettledLayersDelayContainers(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		before      func(w *crashFixture) *Store
		wantSettled bool
	}{
		"old enough": {wantSettled: true, before: func(w *crashFixture) *Store {
			s := open(w.t, w.dir)
			skipWaits(s, func() {})
			must(w.t, s.settleLayers(s.context(w.t.Context())))
			return s
		}},
		"old enough but unverified since a crash": {before: func(w *crashFixture) *Store {
			s := w.crashInto("second")
			skipWaits(s, func() {})
			must(w.t, s.settleLayers(s.context(w.t.Context())))
			return s
		}},
		"unpacked again during the wait": {before: func(w *crashFixture) *Store {
			ctx := w.t.Context()
			s := open(w.t, w.dir)
			skipWaits(s, func() {
				must(w.t, s.images.Delete(s.context(ctx), "docker.io/library/web:1"))
				must(w.t, s.Release(ctx, "kept"))
				must(w.t, s.Fetch(ctx, "web:1", w.desc, w.from, nil))
			})
			must(w.t, s.settleLayers(s.context(ctx)))
			return s
		}},
		"verified in a later boot": {wantSettled: true, before: func(w *crashFixture) *Store {
			s := w.crashInto("second")
			must(w.t, s.Verify(w.t.Context()))
			return s
		}},
		"verified in the boot that unpacked it": {before: func(w *crashFixture) *Store {
			s := w.crash()
			must(w.t, s.Verify(w.t.Context()))
			return s
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newCrashFixture(t)
			must(t, tt.before(w).Close())

			s := w.crashInto("last")
			w.check(s, "new")
			read := s.verification.isVerified(topLayer(t, s, "new"))
			if read == tt.wantSettled {
				t.Errorf("layer was read before its first use = %v, want %v", read, !tt.wantSettled)
			}
		})
	}
}

func topLayer(t *testing.T, s *Store, root string) string {
	t.Helper()
	info, err := s.snapshots.Stat(s.context(t.Context()), root)
	must(t, err)
	return info.Parent
}

func TestSettledLayerIsRepairedWhileMounted(t *testing.T) {
	t.Parallel()
	w := newCrashFixture(t)
	s := w.crashInto("second")
	must(t, s.Verify(t.Context()))
	must(t, s.Close())
	damage(t, w.find("bin/demo"))

	s = w.crashInto("third")
	running := mounted(t, s, "kept", w.desc.Digest)
	skipWaits(s, func() {
		if s.verification.repaired > 0 {
			t.Error("a settled layer was read while the Pods were starting")
		}
	})
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	s.Maintain(ctx, func() {
		s.after = time.After
		stop()
	})

	w.check(s, "new")
	if got := readDirTree(t, running)["twice"]; got != w.want["twice"] {
		t.Errorf("a running container reads %q from an intact file, want %q", got, w.want["twice"])
	}

	// The next crash loses the repair.
	must(t, s.Close())
	damage(t, w.find("bin/demo"))
	w.check(w.crashInto("fourth"), "newer")
}
