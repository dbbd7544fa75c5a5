//go:build kernel

package disk

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk/disktest"
)

// fill appends to a file in dir until the disk is full.
func fill(t *testing.T, dir string) {
	t.Helper()
	file, err := os.OpenFile(filepath.Join(dir, "fill"), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	for chunk := int64(8 << 20); chunk >= 4096; {
		info, err := file.Stat()
		if err == nil {
			err = unix.Fallocate(int(file.Fd()), 0, info.Size(), chunk)
		}
		if errors.Is(err, unix.ENOSPC) {
			chunk /= 2
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

func TestRoomRemainsAfterReserveIsTaken(t *testing.T) {
	dir := disktest.Mount(t, "ext4")
	m, err := ForDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	// starts returns how often a start finds room, if another program takes all that is left over.
	starts := func(urgency Urgency) (n int) {
		for ; n < 100; n++ {
			fill(t, dir)
			must(MakeRoom(dir, urgency))
			if os.WriteFile(filepath.Join(dir, "state"), make([]byte, roomNeeded/2), 0o600) != nil {
				break
			}
			must(os.Remove(filepath.Join(dir, "state")))
		}
		return n
	}
	for range 2 {
		must(m.CreateReserve())
		must(MakeRoom(dir, Urgent))
		must(m.Probe())
		if size, want := m.Reserve(); size != want {
			t.Fatalf("with free space, the reserve has %d bytes, want %d", size, want)
		}
		fill(t, dir)
		must(m.FreeReserve())
		fill(t, dir)
		if err := m.CreateReserve(); !errors.Is(err, unix.ENOSPC) {
			t.Errorf("CreateReserve on a full disk = %v, want ENOSPC", err)
		}
		if routine, urgent := starts(Routine), starts(Urgent); routine == 0 || urgent == 0 {
			t.Errorf("got room for %d routine and then %d urgent starts, want some of each", routine, urgent)
		}
		must(os.Remove(filepath.Join(dir, "fill")))
		must(m.Touch())
	}
}
