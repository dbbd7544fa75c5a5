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

func TestCorruptLayerIsRepairedAfterCrash(t *testing.T) {
	t.Parallel()
	losses := map[string]func(w *crashFixture) error{
		"file truncated":   func(w *crashFixture) error { return os.Truncate(w.find("bin/demo"), 3) },
		"file overwritten": func(w *crashFixture) error { damage(w.t, w.find("bin/demo")); return nil },
		"file deleted":     func(w *crashFixture) error { return os.Remove(w.find("etc/conf")) },
		"mode changed":     func(w *crashFixture) error { return os.Chmod(w.find("bin/demo"), 0o600) },
		"owner changed":    func(w *crashFixture) error { return os.Lchown(w.find("bin/link"), 1, 1) },
		"symlink changed": func(w *crashFixture) error {
			p := w.find("bin/link")
			return errors.Join(os.Remove(p), os.Symlink("other", p))
		},
		"whiteout deleted":  func(w *crashFixture) error { return removeWhiteout(w) },
		"hard link deleted": func(w *crashFixture) error { return os.Remove(w.find("again")) },
		"directory deleted": func(w *crashFixture) error { return os.RemoveAll(filepath.Dir(w.find("etc/conf"))) },
		"file added":        func(w *crashFixture) error { return os.WriteFile(w.find("etc/conf")+"2", nil, 0o600) },
		"xattr added":       func(w *crashFixture) error { return unix.Setxattr(w.find("etc/conf"), "trusted.x", []byte("y"), 0) },
	}
	for name, lose := range losses {
		t.Run(name, func(t *testing.T) {
			w := newCrashFixture(t)
			must(t, lose(w))
			s := w.crash()
			w.check(s, "new")
			w.check(s, "kept")
			must(t, s.Verify(t.Context()))
			if s.verification.repaired != 1 || s.verification.lost != 0 {
				t.Errorf("repaired %d layers and lost %d blobs, want 1 and 0", s.verification.repaired, s.verification.lost)
			}
			must(t, s.Release(t.Context(), "new"))
			must(t, s.Close())
			s = open(t, w.dir)
			if s.verification != nil {
				t.Error("verification is pending again after it completed")
			}
		})
	}
}

func removeWhiteout(w *crashFixture) error {
	found, err := filepath.Glob(filepath.Join(w.dir, "snapshots/snapshots/*/fs/gone"))
	must(w.t, err)
	for _, path := range found {
		if info, err := os.Lstat(path); err == nil && info.Mode()&os.ModeCharDevice != 0 {
			return os.Remove(path)
		}
	}
	return fs.ErrNotExist
}
