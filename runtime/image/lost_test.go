//go:build kernel

package image

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestWhatAMachineLostIsUnpackedAgain(t *testing.T) {
	t.Parallel()
	losses := map[string]func(w *wreck) error{
		"the end of a file":    func(w *wreck) error { return os.Truncate(w.find("bin/demo"), 3) },
		"what a file contains": func(w *wreck) error { damage(w.t, w.find("bin/demo")); return nil },
		"a file":               func(w *wreck) error { return os.Remove(w.find("etc/conf")) },
		"a mode":               func(w *wreck) error { return os.Chmod(w.find("bin/demo"), 0o600) },
		"an owner":             func(w *wreck) error { return os.Lchown(w.find("bin/link"), 1, 1) },
		"where a link goes": func(w *wreck) error {
			p := w.find("bin/link")
			return errors.Join(os.Remove(p), os.Symlink("other", p))
		},
		"a whiteout":            func(w *wreck) error { return removeWhiteout(w) },
		"one of two names":      func(w *wreck) error { return os.Remove(w.find("again")) },
		"all of a layer":        func(w *wreck) error { return os.RemoveAll(filepath.Dir(w.find("etc/conf"))) },
		"nothing but more came": func(w *wreck) error { return os.WriteFile(w.find("etc/conf")+"2", nil, 0o600) },
		"an attribute more":     func(w *wreck) error { return unix.Setxattr(w.find("etc/conf"), "trusted.x", []byte("y"), 0) },
	}
	for what, lose := range losses {
		t.Run(what, func(t *testing.T) {
			w := newWreck(t)
			must(t, lose(w))
			s := w.crash()
			w.check(s, "new")
			w.check(s, "kept")
			must(t, s.Verify(t.Context()))
			if s.doubts.healed != 1 || s.doubts.lost != 0 {
				t.Errorf("%d layers healed, %d blobs lost", s.doubts.healed, s.doubts.lost)
			}
			must(t, s.Release(t.Context(), "new"))
			must(t, s.Close())
			if s = open(t, w.dir); s.doubts != nil {
				t.Error("in doubt again, after all was verified")
			}
		})
	}
}

func removeWhiteout(w *wreck) error {
	found, err := filepath.Glob(filepath.Join(w.dir, "snapshots/snapshots/*/fs/gone"))
	must(w.t, err)
	for _, path := range found {
		if info, err := os.Lstat(path); err == nil && info.Mode()&os.ModeCharDevice != 0 {
			return os.Remove(path)
		}
	}
	return fs.ErrNotExist
}
