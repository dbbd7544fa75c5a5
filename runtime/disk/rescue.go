package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// The program that filled a disk can also take the space that FreeReserve releases. FreeReserve
// therefore keeps a part of the reserve, which MakeRoom releases in slices just before they are
// needed. Without it, the node could start neither its agent nor a container that deletes data.
const (
	rescueShare = 4 // the kept part is 1/rescueShare of the reserve
	// A start of the agent or of a container writes less than roomNeeded.
	roomNeeded  = 256 << 10
	rescueSlice = 2 * roomNeeded
)

// An Urgency determines how much of the reserve MakeRoom may release.
type Urgency int

const (
	// Routine is for starts that repeat by themselves. They leave half of the kept part.
	Routine Urgency = iota
	// Urgent is for starts that may be the user's way to free the disk.
	Urgent
)

// MakeRoom releases a slice of the reserve in dir if the disk has no room for a start of the agent
// or of a container. It does nothing if the reserve is used up, and then the start may fail.
func MakeRoom(dir string, urgency Urgency) error {
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return fmt.Errorf("stat file system of %s: %w", dir, err)
	}
	if stat.Bavail*uint64(stat.Bsize) >= roomNeeded || hasRoom(dir) {
		return nil
	}
	var keep int64
	if urgency == Routine {
		keep = int64(reserveSize(&stat) / rescueShare / 2)
	}
	return shrinkReserve(dir, func(size int64) int64 { return max(size-rescueSlice, keep) })
}

// hasRoom reports whether roomNeeded bytes can be allocated. statfs cannot tell, because a file
// system may reserve some free blocks for root and others for itself.
func hasRoom(dir string) bool {
	fd, err := unix.Open(dir, unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return unix.Fallocate(fd, 0, 0, roomNeeded) == nil
}

// shrinkReserve truncates the reserve to the size that target returns, unless it is smaller already.
// It waits until the space is usable, which on a journaling file system takes a journal commit.
func shrinkReserve(dir string, target func(size int64) int64) error {
	file, err := os.OpenFile(filepath.Join(dir, reserveFile), os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("free disk reserve: %w", err)
	}
	defer file.Close()
	info, err := file.Stat()
	if err == nil && target(info.Size()) < info.Size() {
		err = errors.Join(file.Truncate(target(info.Size())), file.Sync())
	}
	if err != nil {
		return fmt.Errorf("free disk reserve: %w", err)
	}
	return nil
}
