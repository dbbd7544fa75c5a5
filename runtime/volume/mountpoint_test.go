//go:build kernel

package volume

import (
	"os"
	"path/filepath"
	"testing"
)

// Updating a file volume must keep its mount points. Otherwise the mount would be detached from the
// container, and a subPath's directory would disappear before the container starts.
func TestMountPointsSurviveFileUpdates(t *testing.T) {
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
	defer func() { _ = s.Release("p1", "c") }() // the store's cleanup does this too
	isDir := func(name string) bool {
		info, err := os.Lstat(filepath.Join(dir, name))
		return err == nil && info.IsDir()
	}
	for _, names := range [][]string{{"a"}, {"b"}} {
		set(names...)
		if !isDir("certs") || !isDir("later") {
			t.Errorf("with files %q, a mount point is missing from %v", names, must(os.ReadDir(dir))(t))
		}
	}
	set("certs", "later")
	if got, err := os.ReadFile(filepath.Join(dir, "later")); string(got) != "later" || !isDir("certs") {
		t.Errorf("file added after its subPath was mounted = %q, %v; mount point kept = %v; want the file's "+
			"contents and the mount point kept", got, err, isDir("certs"))
	}
	if err := MountPoint(dir, "../out", outside); err == nil {
		t.Error("MountPoint succeeded outside the volume")
	}
}
