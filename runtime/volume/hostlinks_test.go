package volume

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// linkedTree returns a directory with the given symbolic links, in which "data" and "secret" exist.
func linkedTree(t *testing.T, links map[string]string) string {
	t.Helper()
	root, err := filepath.EvalSymlinks(t.TempDir())
	err = errors.Join(err, os.MkdirAll(root+"/data/sub", 0o755), os.Mkdir(root+"/secret", 0o755))
	for name, target := range links {
		err = errors.Join(err, os.Symlink(strings.Replace(target, "ROOT", root, 1), filepath.Join(root, name)))
	}
	if err != nil {
		t.Fatal(err)
	}
	return root
}

func TestResolveHostKeepsLinksInWritableDirectories(t *testing.T) {
	t.Parallel()
	root := linkedTree(t, map[string]string{
		"alias": "data", "dangling": "missing/dir",
		"data/live": "sub", "data/absolute": "ROOT/data/sub", "data/up": "../secret", "data/root": "/", "data/twice": "up",
		"data/sub/sibling": "../other", "data/loop": "loop",
	})
	// The project has replaced its own nested path "root", which must not widen its parent.
	untrusted := []string{root + "/alias", root + "/data/sub", root + "/data/root"}

	for name, want := range map[string]string{
		"data/new/dir":     "/data/new/dir",
		"alias/sub":        "/data/sub",
		"dangling":         "/missing/dir",
		"data/live/file":   "/data/sub/file",
		"data/absolute":    "/data/sub",
		"data/up":          "leads out",
		"alias/up":         "leads out",
		"data/twice":       "leads out",
		"data/root/etc":    "leads out",
		"data/sub/sibling": "leads out",
		"data/loop":        "too many levels",
	} {
		got, err := ResolveHost(filepath.Join(root, name), untrusted)
		switch {
		case err != nil && !strings.Contains(err.Error(), want), err != nil && want[0] == '/':
			t.Errorf("%s: got %v, want %s", name, err, want)
		case err == nil && got != root+want:
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

func TestOpenExactFollowsNoLink(t *testing.T) {
	t.Parallel()
	root := linkedTree(t, map[string]string{"data/link": "../secret", "data/dangling": "../secret/new"})

	for _, name := range []string{"data/link", "data/link/new", "data/dangling"} {
		if _, err := openExact(filepath.Join(root, name)); !errors.Is(err, unix.ELOOP) {
			t.Errorf("%s: got %v, want ELOOP", name, err)
		}
	}
	if entries, _ := os.ReadDir(root + "/secret"); len(entries) > 0 {
		t.Errorf("created %s through a link", entries[0].Name())
	}

	fd, err := openExact(root + "/data/a/b")
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if _, err := os.Stat(root + "/data/a/b"); err != nil {
		t.Error(err)
	}
}
