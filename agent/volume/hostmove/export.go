package hostmove

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// While an export waits for those of other paths, it pauses between its passes for at least minPause, and
// pauseFactor times as long as they took. The services are then unlikely to stop during one.
const (
	minPause    = 10 * time.Second
	pauseFactor = 5
)

// Volumes creates volumes. volume.Store implements it.
type Volumes interface {
	FillFrom(ctx context.Context, id string, deviceBytes int64, source volume.Source) (volume.Filled, error)
}

// An Export describes the volume for a path, and follows the services that mount the path.
type Export struct {
	Volumes     Volumes
	ID          string
	DeviceBytes int64

	// Stopping is closed when the services begin to stop, and Stopped when they have.
	Stopping, Stopped <-chan struct{}
	// Progress receives the bytes that the present pass has read. It is called concurrently.
	Progress func(read int64)
	// CaughtUp is called whenever little is left to copy.
	CaughtUp func()
}

// Export creates a volume from the files of the path while they are in use. Once the services have stopped,
// it renames the path and copies the last changes. It fails if another process then uses or changes the files.
func (m Move) Export(ctx context.Context, e Export) (_ volume.Filled, err error) {
	if m.FileName != "" {
		defer func() { err = errors.Join(err, m.CancelStage()) }()
	}
	dir, err := m.openSource()
	if err != nil {
		return volume.Filled{}, err
	}
	defer dir.Close()

	filled, err := e.Volumes.FillFrom(ctx, e.ID, e.DeviceBytes, volume.Source{Dir: dir, Progress: e.Progress, Await: func(catchUp func() error) error {
		if err := e.follow(ctx, catchUp); err != nil {
			return err
		}
		return m.takeSource(dir)
	}})
	if errors.Is(err, replication.ErrChanged) {
		err = fmt.Errorf("a process changed %s after its services had stopped", m.Path)
	}
	if err != nil {
		return volume.Filled{}, err
	}
	return filled, CheckUnused(m.Aside, m.Path)
}

// follow keeps the copy close to the files until the services have stopped.
func (e Export) follow(ctx context.Context, catchUp func() error) error {
	for isFirst := true; !isClosed(e.Stopping); isFirst = false {
		start := time.Now()
		if err := catchUp(); err != nil {
			return err
		}
		e.CaughtUp()

		pause := minPause
		if !isFirst {
			pause = max(pause, pauseFactor*time.Since(start))
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-e.Stopping:
		case <-time.After(pause):
		}
	}

	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-e.Stopped:
		return nil
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// openSource opens the directory that corresponds to the volume's root. A file gets one of its own.
func (m Move) openSource() (*os.File, error) {
	source := m.Path
	if exists(m.Aside) { // an earlier attempt has renamed it
		source = m.Aside
	}
	if m.FileName == "" {
		return os.OpenFile(source, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	}

	if err := m.resetWorkDir(); err != nil {
		return nil, err
	}
	if err := os.Chmod(m.dataDir(), 0o755); err != nil { // whatever the umask is
		return nil, err
	}
	if err := m.linkFile(source); err != nil {
		return nil, err
	}
	return os.Open(m.dataDir())
}

// takeSource renames the path, and ensures that the result of openSource still has its files.
func (m Move) takeSource(dir *os.File) error {
	if err := m.setAside(); err != nil {
		return err
	}
	if m.FileName != "" {
		return m.linkFile(m.Aside) // an editor may have replaced it
	}

	opened, openedErr := dir.Stat()
	renamed, renamedErr := os.Lstat(m.Aside)
	if err := errors.Join(openedErr, renamedErr); err != nil {
		return err
	}
	if !os.SameFile(opened, renamed) {
		return fmt.Errorf("%s was replaced", m.Path)
	}
	return nil
}

func (m Move) setAside() error {
	if exists(m.Aside) {
		return nil
	}
	if err := checkRenamable(m.Path); err != nil {
		return err
	}
	if err := CheckUnused(m.Path, m.Path); err != nil {
		return err
	}
	return renameAside(m.Path, m.Aside)
}

func (m Move) linkFile(source string) error {
	link := filepath.Join(m.dataDir(), m.FileName)
	if err := os.RemoveAll(link); err != nil {
		return err
	}
	if err := os.Link(source, link); err != nil {
		return err
	}

	if info, err := os.Lstat(link); err != nil || !info.Mode().IsRegular() {
		return fmt.Errorf("%s was replaced", m.Path)
	}
	return nil
}
