//go:build kernel

package volume

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/disk/disktest"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// emptyVolume creates an empty volume. Mounting the result populates it with the files of imageDir.
func emptyVolume(t *testing.T, s *Store, imageDir string) Persistent {
	t.Helper()
	v := Persistent{ID: "v1", New: true, Root: &Root{Mode: 0o755}}
	if err := s.WithData(t.Context(), v, func(string) error { return nil }); err != nil {
		t.Fatal(err)
	}

	root := []container.Mount{{Source: filepath.Dir(imageDir), Options: []string{"bind"}}}
	v.Populate = true
	v.Seed = func(context.Context) (ImageDir, error) {
		return ImageDir{Root: root, Path: filepath.Base(imageDir)}, nil
	}
	return v
}

func expectFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, want := range files {
		if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != want {
			t.Errorf("%s = %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestPopulatedFilesSurvivePowerCut(t *testing.T) {
	s, _ := open(t)
	disk := filepath.Join(t.TempDir(), "disk")
	must(exec.Command("mkfs.ext4", "-q", disk, "16M").Output())(t)
	must(exec.Command("mount", "-o", "loop", disk, s.cfg.KeepDir).Output())(t)
	defer unmount(s.cfg.KeepDir)

	files := map[string]string{"index.html": "home", "css/site.css": "style"}
	v := emptyVolume(t, s, layer(t, files))
	must(s.Persistent(t.Context(), "pod", "c.0", 0, v, ""))(t)

	const shutdown, journalOnly = 0x8004587d, 1 // EXT4_IOC_SHUTDOWN
	root := must(os.Open(s.cfg.KeepDir))(t)
	err := unix.IoctlSetPointerInt(int(root.Fd()), shutdown, journalOnly)
	if err := errors.Join(err, root.Close(), s.Remove("pod"), disktest.Unmount(s.cfg.KeepDir)); err != nil {
		t.Fatal(err)
	}
	must(exec.Command("mount", "-o", "loop", disk, s.cfg.KeepDir).Output())(t)

	expectFiles(t, s.persistent(v.ID, dataDir), files)
}

func TestInterruptedPopulateIsCompleted(t *testing.T) {
	for name, tt := range map[string]struct{ left, want map[string]string }{
		"during the copy": {
			left: map[string]string{populatingDir + "/a": "ima"},
			want: map[string]string{"a": "image", "b": "image"},
		},
		"during the move": {
			left: map[string]string{dataDir + "/a": "image", populatedDir + "/b": "image"},
			want: map[string]string{"a": "image", "b": "image"},
		},
		"a container has written since": {
			left: map[string]string{dataDir + "/a": "upload", populatedDir + "/a": "image", populatedDir + "/b": "image"},
			want: map[string]string{"a": "upload", "b": "image"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, _ := open(t)
			v := emptyVolume(t, s, layer(t, map[string]string{"a": "image", "b": "image"}))
			if err := os.CopyFS(s.persistent(v.ID), os.DirFS(layer(t, tt.left))); err != nil {
				t.Fatal(err)
			}

			expectFiles(t, must(s.Persistent(t.Context(), "pod", "c.0", 0, v, ""))(t), tt.want)
			if entries := must(os.ReadDir(s.persistent(v.ID)))(t); len(entries) != LayoutFiles+1 { // and the identity's duplicate
				t.Errorf("the volume's directory has leftovers: %v", entries)
			}
		})
	}
}

func TestPopulateKeepsChangedMode(t *testing.T) {
	for before, want := range map[os.FileMode]os.FileMode{0o755: 0o750, 0o711: 0o711} {
		s, _ := open(t)
		image := layer(t, map[string]string{"a": "image"})
		v := emptyVolume(t, s, image)
		data := s.persistent(v.ID, dataDir)
		attr := xattr.Attr{Name: "user.origin", Value: "image"}
		if err := errors.Join(os.Chmod(image, 0o750), xattr.Set(image, attr), os.Chmod(data, before)); err != nil {
			t.Fatal(err)
		}

		must(s.Persistent(t.Context(), "pod", "c.0", 0, v, ""))(t)
		if got := must(os.Stat(data))(t).Mode().Perm(); got != want {
			t.Errorf("mode %o became %o, want %o", before, got, want)
		}
		if got, err := xattr.Get(data, attr.Name); got != attr.Value {
			t.Errorf("attribute = %q, %v; want the image's", got, err)
		}
	}
}
