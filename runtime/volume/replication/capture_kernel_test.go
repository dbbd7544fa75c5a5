//go:build kernel

package replication

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A busyDestination rewrites a file whenever it receives one, so that a Capture needs a freeze.
type busyDestination struct {
	path     string
	received int
}

func (d *busyDestination) Begin(File, bool) error {
	return os.WriteFile(d.path, []byte(rand.Text()), 0o600)
}

func (d *busyDestination) Block(_ int, data []byte) error {
	d.received += len(data)
	return nil
}

func TestCaptureNeverFillsTheDisk(t *testing.T) {
	t.Parallel()
	const changed = spoolInMemory + 8<<20
	for size, want := range map[string]error{"4m": ErrNoScratch, "16m": nil} {
		volumes := volumeWith(t, "v", 1, map[string]string{"busy": "x"})
		disk := t.TempDir()
		if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size="+size); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { unix.Unmount(disk, unix.MNT_DETACH) })
		s := Open(disk)
		dst := &busyDestination{path: volumes.volumePath("v", dataDir, "busy")}
		s.Locate = func(id string) (Location, error) { return Location{Dir: volumes.volumePath(id)}, nil }
		c, err := s.Capture(t.Context(), []Member{{ID: "v"}}, []Destination{dst})
		if err != nil {
			t.Fatal(err)
		}
		p := &passes{spoolDir: disk, members: []passer{c.members[0]}, Group: Group{
			MaxFreeze: time.Hour,
			Freeze: func(ctx context.Context, work func(context.Context) error) error {
				write(t, volumes.volumePath("v", dataDir, "new"), strings.Repeat("x", changed))
				return work(ctx)
			},
		}}
		if _, err = p.run(t.Context(), 2); !errors.Is(err, want) || err == nil && dst.received < changed {
			t.Errorf("with a disk of %s: received %d bytes, error %v, want %v", size, dst.received, err, want)
		}
		if left, _ := os.ReadDir(disk); len(left) > 0 {
			t.Errorf("scratch files remain: %v", left)
		}
	}
}
