package overlayfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/text/bytesize"
	"github.com/skein-dev/skein/runtime/disk"
)

const (
	// The limits of an image's size.
	minRoom = 128 << 20
	maxRoom = 1 << 40

	// A layer fails when only its margin is left: 1/marginShare of its size, and at least minMargin.
	// ENOSPC itself leaves no trace, because a failed copy frees its space again.
	marginShare = 16
	minMargin   = 64 << 20

	// watchInterval is much shorter than the time that writing minMargin takes.
	watchInterval = 5 * time.Millisecond
)

// diskRoom returns the bytes that layers may still take from the node's disk. It may be negative.
func (l *Layer) diskRoom() (int64, error) {
	dir := filepath.Dir(l.cfg.Dir)
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}

	used, total := disk.InUse(&st)
	return int64(total-used) - headroom.ForPreviews(int64(total)), nil
}

func (l *Layer) initialRoom() (int64, error) {
	room, err := l.diskRoom()
	if err != nil {
		return 0, err
	}
	if room < minRoom {
		return 0, fmt.Errorf("%w: free at least %s on the disk of %s, because %d%% of it must stay free",
			ErrNoRoom, bytesize.Decimal(minRoom-room), filepath.Dir(l.cfg.Dir), headroom.ForPreviews(100))
	}

	const alignment = 1 << 20
	return min(room, l.maxSize) / alignment * alignment, nil
}

// measure returns ErrNoRoom if the layer, or the disk below it, has only the margin left. It does no I/O.
func (l *Layer) measure() error {
	var st unix.Statfs_t
	if err := unix.Statfs(l.path(scratchDir), &st); err != nil {
		return &fs.PathError{Op: "statfs", Path: l.path(scratchDir), Err: err}
	}
	room, err := l.diskRoom()
	if err != nil {
		return err
	}

	used, total := disk.InUse(&st)
	free := min(room, int64(total-used))
	margin := max(minMargin, int64(total)/marginShare)
	if free >= margin && st.Ffree >= st.Files/marginShare {
		return nil
	}
	return fmt.Errorf("%w: they reached %s, and %d%% of the disk of %s must stay free",
		ErrNoRoom, bytesize.Decimal(int64(used)), headroom.ForPreviews(100), filepath.Dir(l.cfg.Dir))
}

// watch measures the layer until it has a problem or is discarded.
func (l *Layer) watch() {
	for l.check() == nil {
		time.Sleep(watchInterval)
	}
}

// check measures the layer, and returns its problem.
func (l *Layer) check() error {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.problem != nil || !l.mounted {
		return l.problem
	}
	if err := l.measure(); err != nil {
		l.record(err)
		_ = l.scratch().Abandon() // the size of the image remains as a limit
	}
	return l.problem
}

// fail makes err the layer's problem, unless it has one, and returns that. It ignores nil.
func (l *Layer) fail(err error) error {
	if err == nil {
		return nil
	}
	_ = l.check() // a lack of room is the better explanation

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.problem == nil {
		l.record(err)
	}
	return l.problem
}

// record sets the problem, also for the next Store. The caller holds mu.
func (l *Layer) record(problem error) {
	l.problem = problem
	if !isMountPoint(l.dir) {
		return
	}

	name := problemFile
	if errors.Is(problem, ErrNoRoom) {
		name = noRoomFile
	}
	_ = os.WriteFile(l.path(name), []byte(problem.Error()), 0o600) // the tmpfs holds nothing else
}

func (l *Layer) recordedProblem() error {
	if text, err := os.ReadFile(l.path(noRoomFile)); err == nil {
		return recordedNoRoomError(text)
	}
	if text, err := os.ReadFile(l.path(problemFile)); err == nil {
		return errors.New(string(text))
	}
	return nil
}

// A recordedNoRoomError is the message of an ErrNoRoom that an earlier Store has recorded.
type recordedNoRoomError string

func (e recordedNoRoomError) Error() string { return string(e) }

func (recordedNoRoomError) Unwrap() error { return ErrNoRoom }
