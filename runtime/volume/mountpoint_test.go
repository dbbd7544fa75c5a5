//go:build kernel

package volume

import (
	"os"
	"path/filepath"
	"testing"
)

// To remove a mount point would take the mount from the container, and a subPath's folder would be
// gone before the container starts.
func TestWhatIsMountedStaysWhenFilesChange(t *testing.T) {
	s, outside := open(t)
	set := func(names ...string) string {
		var files []File
		for _, name := range names {
			files = append(files, File{Path: name, Data: []byte(name), Mode: 0o644})
		}
		return must(s.Files("p1", "v", files, Owner{}))(t)
	}
	dir := set("a")
	if err := MountPoint(dir, "certs", outside); err != nil {
		t.Fatal(err)
	}
	must(s.Sub("p1", "c", 0, dir, "later"))(t)
	defer func() { _ = s.Release("p1", "c") }() // the store's own end does it, too
	isDir := func(name string) bool {
		info, err := os.Lstat(filepath.Join(dir, name))
		return err == nil && info.IsDir()
	}
	for _, names := range [][]string{{"a"}, {"b"}} {
		if set(names...); !isDir("certs") || !isDir("later") {
			t.Errorf("with the files %q there are %v", names, must(os.ReadDir(dir))(t))
		}
	}
	set("certs", "later")
	if got, err := os.ReadFile(filepath.Join(dir, "later")); string(got) != "later" || !isDir("certs") {
		t.Errorf("a key that came later has %q, %v; the mount point stays: %v", got, err, isDir("certs"))
	}
	if err := MountPoint(dir, "../out", outside); err == nil {
		t.Error("a mount point was made outside of the volume")
	}
}
