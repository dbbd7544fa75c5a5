//go:build kernel

package volume

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

func layer(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		at := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(at), 0o750); err != nil {
			t.Fatal(err)
		}
		var err error
		if to, link := strings.CutPrefix(text, "-> "); link {
			err = os.Symlink(to, at)
		} else if text == "gone" {
			err = unix.Mknod(at, unix.S_IFCHR, 0)
		} else {
			err = os.WriteFile(at, []byte(text), 0o640)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestNewVolumeIsSeededFromImage(t *testing.T) {
	s, _ := open(t)
	lower := layer(t, map[string]string{"srv/app/a": "old", "srv/app/b": "b", "srv/app/sub/c": "c", "secret": "host data"})
	upper := layer(t, map[string]string{"srv/app/a": "new", "srv/app/b": "gone", "var": "-> /srv", "out": "-> ../../../../../" + lower})
	if err := os.Chown(filepath.Join(upper, "srv/app/a"), 999, 998); err != nil {
		t.Fatal(err)
	}
	image := []container.Mount{{Type: "overlay", Options: []string{"upperdir=/nowhere", "workdir=/nowhere", "lowerdir=" + upper + ":" + lower}}}
	seed := func(path string) func(context.Context) (ImageDir, error) {
		return func(context.Context) (ImageDir, error) { return ImageDir{Root: image, Path: path}, nil }
	}
	mount := func(id, path string) string {
		t.Helper()
		at, err := s.Persistent(t.Context(), "pod", "c", 0, Persistent{ID: id, New: true, Seed: seed(path)}, "")
		if err != nil {
			t.Fatal(err)
		}
		return at
	}
	at := mount("v1", "/var/app") // through an absolute symlink in the image
	text, err := os.ReadFile(filepath.Join(at, "a"))
	if err != nil || string(text) != "new" {
		t.Errorf("a = %q (%v), want the upper layer's content", text, err)
	}
	var st unix.Stat_t
	if err := unix.Stat(filepath.Join(at, "a"), &st); err != nil || st.Uid != 999 || st.Gid != 998 || st.Mode&0o777 != 0o640 {
		t.Errorf("a has owner %d:%d and mode %o (%v), want 999:998 and 640", st.Uid, st.Gid, st.Mode&0o777, err)
	}
	if _, err := os.Stat(filepath.Join(at, "b")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("b exists (%v), but the upper layer deleted it", err)
	}
	if _, err := os.Stat(filepath.Join(at, "sub/c")); err != nil {
		t.Error(err)
	}
	if err := os.Remove(filepath.Join(at, "a")); err != nil {
		t.Fatal(err)
	}
	if err := s.Release("pod", "c"); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(mount("v1", "/srv/app"), "a")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a file deleted by the application reappeared (%v)", err)
	}
	for id, path := range map[string]string{"v2": "/not/there", "v3": "/out", "v4": "/secret"} {
		list, err := os.ReadDir(s.persistent(id, dataDir))
		if !errors.Is(err, os.ErrNotExist) {
			t.Fatalf("volume %s before its first mount: got %v, %v; want it not to exist", id, list, err)
		}
		if err := s.Release("pod", "c"); err != nil {
			t.Fatal(err)
		}
		if list, err := os.ReadDir(mount(id, path)); err != nil || len(list) > 0 {
			t.Errorf("%s: %d files (%v), want an empty volume", path, len(list), err)
		}
	}
}

func TestVolumeNotCreatedIfSeedFails(t *testing.T) {
	s, _ := open(t)
	broken := errors.New("no such image")
	_, err := s.Persistent(t.Context(), "pod", "c", 0, Persistent{ID: "v1", New: true, Seed: func(context.Context) (ImageDir, error) { return ImageDir{}, broken }}, "")
	if !errors.Is(err, broken) {
		t.Errorf("got %v, want the seed error", err)
	}
	if kept, err := Kept(s.cfg.KeepDir); err != nil || len(kept) > 0 {
		t.Errorf("volumes = %v (%v), want none", kept, err)
	}
}
