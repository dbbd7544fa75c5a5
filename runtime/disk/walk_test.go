package disk

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

func TestUsedCountsEveryName(t *testing.T) {
	t.Parallel()
	for name, dir := range map[string]string{
		"Latin-1":         "caf\xe9/x",
		"beyond PATH_MAX": strings.Repeat(strings.Repeat("d", 200)+"/", 45) + "x",
	} {
		t.Run(name, func(t *testing.T) {
			root, err := os.OpenRoot(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			defer root.Close()
			if err := errors.Join(root.MkdirAll(dir, 0o700), root.WriteFile(dir+"/f", make([]byte, 1<<20), 0o600)); err != nil {
				t.Fatal(err)
			}
			if bytes, over, err := Used(root.Name(), 100); bytes < 1<<20 || over || err != nil {
				t.Errorf("Used = %d, %v, %v; want at least 1 MiB", bytes, over, err)
			}
			top, err := root.Open(".")
			if err != nil {
				t.Fatal(err)
			}
			defer top.Close()
			fd, err := OpenBeneath(int(top.Fd()), dir+"/f", unix.O_RDONLY)
			if err != nil {
				t.Fatal(err)
			}
			unix.Close(fd)
		})
	}
}

func TestWalkDoesNotFollowASwappedDirectory(t *testing.T) {
	t.Parallel()
	dir, outside := t.TempDir(), t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	if err := errors.Join(
		os.Mkdir(at("a"), 0o700), os.Mkdir(at("b"), 0o700), os.MkdirAll(at("c/d"), 0o700), os.Mkdir(outside+"/secret", 0o700),
	); err != nil {
		t.Fatal(err)
	}
	var got []string
	err := Walk(dir, func(e *Entry) error {
		got = append(got, e.Path())
		if e.Name != "a" {
			return nil
		}
		return errors.Join(os.Remove(at("a")), os.Symlink(outside, at("a")), os.Remove(at("b")))
	})
	if diff := cmp.Diff([]string{".", "a", "c", "c/d"}, got); err != nil || diff != "" {
		t.Errorf("Walk: %v (-want +got):\n%s", err, diff)
	}
}
