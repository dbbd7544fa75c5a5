//go:build kernel

package volumename

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

func TestRecordChangesOnAFullDisk(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=64k"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })

	stored := Project{Project: "shop", Ran: Runs{run("web", "sha256:1", 1)}}
	if err := WriteProject(dir, stored); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "ballast"), make([]byte, 1<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("the disk is not full: %v", err)
	}

	needsABlock := string(make([]byte, os.Getpagesize()))
	for _, digest := range []string{"sha256:longer", "sha256:2", needsABlock} {
		next := Project{Project: "shop", Ran: Runs{run("web", digest, 2)}}
		err := WriteProject(dir, next)
		if (err != nil) != (digest == needsABlock) {
			t.Errorf("writing the digest %.20q: %v", digest, err)
		}
		if err == nil {
			stored = next
		}

		got, err := ReadProjects(dir)
		if diff := cmp.Diff([]Project{stored}, got); err != nil || diff != "" {
			t.Errorf("after the digest %.20q, ReadProjects returned %v and a difference (-want +got):\n%s", digest, err, diff)
		}
	}
}
