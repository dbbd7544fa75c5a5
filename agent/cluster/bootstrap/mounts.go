package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// DataMounts guards against a data disk that is mounted after the agent has started. Without its
// disk, the data directory is empty or holds an old copy, and the agent would create a second
// cluster or run on stale data.
//
// For each mount point on the path to the data directory, a marker file is stored next to the mount
// point, where it is visible without the disk. A new, empty disk at the same mount point passes the
// check.
type DataMounts struct {
	dataDir string
	isDisk  func(dir string) bool // whether a persistent file system is mounted at dir
}

// NewDataMounts returns the guard for a data directory, which need not exist.
func NewDataMounts(dataDir string) DataMounts { return DataMounts{dataDir, isDisk} }

func isDisk(dir string) bool {
	var stat unix.Statfs_t
	mounted, err := mountinfo.Mounted(dir)
	return err == nil && mounted && unix.Statfs(dir, &stat) == nil && stat.Type != unix.TMPFS_MAGIC
}

func mountMarker(dir string) string {
	return filepath.Join(filepath.Dir(dir), ".skein-mount-"+filepath.Base(dir))
}

// runDir is never a data disk, whichever file system it has. Labs keep their nodes below it, and a
// marker for one lab's private /run would stop all others.
const runDir = "/run"

// path returns the data directory and its parents, except the root and runDir.
func (m DataMounts) path() (dirs []string) {
	abs, err := filepath.Abs(m.dataDir)
	if err != nil {
		return nil // the agent reports this when it opens the directory
	}
	for dir := resolveLinks(abs, maxLinks); dir != "/" && dir != runDir; dir = filepath.Dir(dir) {
		dirs = append(dirs, dir)
	}
	return dirs
}

// maxLinks is the kernel's limit on the symbolic links in a path.
const maxLinks = 40

// resolveLinks is like [filepath.EvalSymlinks], but also follows links whose target does not exist,
// such as a link to a directory on a disk that is not mounted.
func resolveLinks(path string, links int) string {
	if path == "/" {
		return path
	}
	parent := resolveLinks(filepath.Dir(path), links)
	path = filepath.Join(parent, filepath.Base(path))
	target, err := os.Readlink(path)
	if err != nil || links == 0 {
		return path
	}
	if !filepath.IsAbs(target) {
		target = filepath.Join(parent, target)
	}
	return resolveLinks(filepath.Clean(target), links-1)
}

// Record writes the markers for the disks that are mounted now.
func (m DataMounts) Record() error {
	var errs []error
	for _, dir := range m.path() {
		if _, err := os.Lstat(mountMarker(dir)); err != nil && m.isDisk(dir) {
			text := "skein stores data under " + dir + ", and does not start until a disk is mounted there.\n"
			errs = append(errs, atomicfile.Write(mountMarker(dir), []byte(text)))
		}
	}
	return errors.Join(errs...)
}

// Forget deletes the markers.
func (m DataMounts) Forget() error {
	var errs []error
	for _, dir := range m.path() {
		errs = append(errs, ForgetMount(dir))
	}
	return errors.Join(errs...)
}

// ForgetMount deletes the marker of one mount point, if it has any.
func ForgetMount(dir string) error {
	if _, err := os.Lstat(mountMarker(dir)); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return os.Remove(mountMarker(dir))
}

// Check returns an error if a recorded disk is not mounted.
func (m DataMounts) Check() error {
	if missing := m.missing(); missing != nil {
		return missing
	}
	return nil
}

func (m DataMounts) missing() *temporaryError {
	for _, dir := range m.path() {
		if _, err := os.Lstat(mountMarker(dir)); err == nil && !m.isDisk(dir) {
			return &temporaryError{
				text: fmt.Sprintf("this node's data is on a disk that is not mounted at %s", dir),
				hint: fmt.Sprintf("mount the disk; if the node no longer uses a disk there, delete %s", mountMarker(dir)),
			}
		}
	}
	return nil
}

const (
	mountPoll        = time.Second
	mountLogInterval = time.Minute
)

// Await waits until all recorded disks are mounted, or ctx is done.
func (m DataMounts) Await(ctx context.Context, log *slog.Logger) error {
	var logged time.Time
	for {
		missing := m.missing()
		if missing == nil {
			return nil
		}
		if time.Since(logged) >= mountLogInterval {
			log.Warn("waiting for the data disk", "problem", missing.text, "fix", missing.hint)
			logged = time.Now()
		}
		select {
		case <-ctx.Done():
			return missing
		case <-time.After(mountPoll):
		}
	}
}
