package bootstrap

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// fakeDisk is a disk that is mounted by moving its directory to the mount point.
type fakeDisk struct {
	t       *testing.T
	point   string
	mounted atomic.Bool
}

func (d *fakeDisk) isDisk(dir string) bool { return dir == d.point && d.mounted.Load() }

// toggle mounts or unmounts the disk.
func (d *fakeDisk) toggle() {
	for _, move := range [][2]string{{"", ".tmp"}, {".hidden", ""}, {".tmp", ".hidden"}} {
		if err := os.Rename(d.point+move[0], d.point+move[1]); err != nil {
			d.t.Fatal(err)
		}
	}
	d.mounted.Store(!d.mounted.Load())
}

// withDisk returns a mounted disk at mnt/disk under a temporary root, and the guard of a data
// directory under that root. var/lib/skein is a link to a directory on the disk.
func withDisk(t *testing.T, dataDir string) (*fakeDisk, DataMounts) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"mnt/disk/skein", "mnt/disk.hidden", "var/lib"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("../../mnt/disk/skein", filepath.Join(root, "var/lib/skein")); err != nil {
		t.Fatal(err)
	}
	d := &fakeDisk{t: t, point: filepath.Join(root, "mnt/disk")}
	d.mounted.Store(true)
	m := DataMounts{filepath.Join(root, dataDir), d.isDisk}
	if err := m.Record(); err != nil {
		t.Fatal(err)
	}
	return d, m
}

func TestAgentWaitsForLateDisk(t *testing.T) {
	for name, dataDir := range map[string]string{"mount point": "mnt/disk", "subdirectory": "mnt/disk/skein", "link": "var/lib/skein"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk, m := withDisk(t, dataDir)
				if err := m.Check(); err != nil {
					t.Fatalf("Check with the disk = %v", err)
				}
				disk.toggle()
				if err := m.Check(); err == nil || !strings.Contains(err.Error(), "not mounted at "+disk.point) {
					t.Fatalf("Check without the disk = %v, want an error that names the mount point", err)
				}
				done := make(chan error, 1)
				go func() { done <- m.Await(t.Context(), slog.New(slog.DiscardHandler)) }()
				time.Sleep(time.Hour + mountPoll/2)
				if len(done) > 0 {
					t.Fatalf("Await returned %v without the disk", <-done)
				}
				disk.toggle()
				if err := <-done; err != nil {
					t.Errorf("Await after the mount = %v", err)
				}
			})
		})
	}
}

func TestCanceledWaitForDiskFails(t *testing.T) {
	disk, m := withDisk(t, "mnt/disk")
	disk.toggle()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := m.Await(ctx, slog.New(slog.DiscardHandler)); err == nil {
		t.Error("Await succeeded without the disk")
	}
	if err := m.Forget(); err != nil {
		t.Fatal(err)
	}
	if err := m.Check(); err != nil {
		t.Errorf("Check after Forget = %v", err)
	}
}

func TestOtherDisksAreNotRequired(t *testing.T) {
	disk, m := withDisk(t, "var/lib/other")
	disk.toggle()
	if err := m.Check(); err != nil {
		t.Errorf("Check = %v for a data directory that is not on the disk", err)
	}
}

func TestRunIsNoDataDisk(t *testing.T) {
	got := strings.Join(NewDataMounts("/run/no-such-lab/n1").path(), " ")
	if want := "/run/no-such-lab/n1 /run/no-such-lab"; got != want {
		t.Errorf("the possible mount points are %q, want %q", got, want)
	}
}
