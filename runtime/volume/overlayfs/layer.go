package overlayfs

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// The entries of a Layer's directory, which is a tmpfs so that one call unmounts them all.
const (
	scratchDir  = "scratch" // the image's file system, with upper directories and copies by key
	mergedDir   = "merged"  // the overlays, by key
	viewName    = "view"    // the host path that is being mounted
	problemFile = "problem"
	noRoomFile  = "no-room" // replaces problemFile for ErrNoRoom
)

var errDiscarded = errors.New("the rehearsal has ended")

// A Layer holds the writes of one rehearsal on one node.
type Layer struct {
	cfg     Config
	image   string
	dir     string
	maxSize int64

	// mounting is acquired before mu. Its holder may wait for a network file system.
	mounting sync.Mutex

	mu      sync.Mutex
	mounted bool // written with both locks held
	problem error
}

func newLayer(cfg Config, id string, maxSize int64) *Layer {
	return &Layer{cfg: cfg, image: filepath.Join(cfg.Dir, id), dir: filepath.Join(cfg.RunDir, id), maxSize: maxSize}
}

func (l *Layer) path(parts ...string) string { return filepath.Join(l.dir, filepath.Join(parts...)) }

func (l *Layer) scratch() blockdev.Mount { return blockdev.Mount(l.path(scratchDir)) }

// keyOf returns a file name for any text.
func keyOf(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:16])
}

// adopt takes over a layer whose image exists.
func (l *Layer) adopt() {
	l.mounted = l.scratch().Exists()
	l.problem = l.recordedProblem()
	if l.problem == nil && !l.mounted {
		l.problem = ErrLost
	}
	if l.problem == nil {
		go l.watch()
	}
}

// prepare creates the layer's file system if necessary. The caller holds mounting.
func (l *Layer) prepare(ctx context.Context) error {
	if err := l.check(); err != nil || l.mounted {
		return err
	}
	if err := l.createImage(); err != nil {
		return err
	}

	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return err
	}
	if err := unix.Mount("skein", l.dir, "tmpfs", 0, "mode=700"); err != nil {
		return &fs.PathError{Op: "mount", Path: l.dir, Err: err}
	}
	// The image is never formatted twice, so one caller's cancellation would ruin it for the others.
	if err := blockdev.MountScratch(context.WithoutCancel(ctx), l.image, l.path(scratchDir)); err != nil {
		return fmt.Errorf("create a file system for the writes: %w", err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	l.mounted = true
	go l.watch()
	return nil
}

// createImage makes the image's name durable, because it is the evidence for ErrLost.
func (l *Layer) createImage() error {
	room, err := l.initialRoom()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(l.cfg.Dir, 0o700); err != nil {
		return err
	}

	file, err := os.OpenFile(l.image, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()

	if err := file.Truncate(room); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(l.cfg.Dir), atomicfile.SyncDir(filepath.Dir(l.cfg.Dir)))
}

// Directory returns the layer's version of a directory without submounts.
func (l *Layer) Directory(ctx context.Context, dir string) (string, error) {
	l.mounting.Lock()
	defer l.mounting.Unlock()

	merged, err := l.cover(ctx, keyOf(dir), dir)
	return merged, l.fail(err)
}

// Copy is like Directory, but does not keep the directory's file system busy. The first call uses fill
// to copy the content to an empty directory.
func (l *Layer) Copy(ctx context.Context, dir string, fill func(to string) error) (string, error) {
	l.mounting.Lock()
	defer l.mounting.Unlock()

	if err := l.prepare(ctx); err != nil {
		return "", l.fail(err)
	}
	complete := l.path(scratchDir, keyOf(dir))
	if _, err := os.Lstat(complete); err == nil {
		return complete, nil
	}

	part, err := os.MkdirTemp(l.path(scratchDir), "part")
	if err == nil {
		err = fill(part)
	}
	if err == nil {
		err = os.Rename(part, complete)
	}
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	return complete, l.fail(err)
}

// cover mounts an overlay of lower, unless the key has one, and returns its mount point.
func (l *Layer) cover(ctx context.Context, key, lower string) (string, error) {
	if err := l.prepare(ctx); err != nil {
		return "", err
	}
	merged := l.path(mergedDir, key)
	if isMountPoint(merged) {
		return merged, nil
	}
	if err := syncFileSystem(lower); err != nil {
		return "", err
	}
	return merged, mountOverlay(lower, l.path(scratchDir, key), merged)
}

// syncFileSystem makes the data to which a trial returns as durable as a snapshot. Most of that work falls
// to Check, while the project still serves.
func syncFileSystem(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()

	if err := unix.Syncfs(int(dir.Fd())); err != nil {
		return &fs.PathError{Op: "sync", Path: path, Err: err}
	}
	return nil
}

func (l *Layer) discard() error {
	l.mounting.Lock()
	defer l.mounting.Unlock()

	l.mu.Lock()
	l.mounted = false
	l.problem = errDiscarded
	l.mu.Unlock()

	l.dropUnwritten()
	if err := unmount(l.dir); err != nil {
		return err
	}
	if err := os.Remove(l.image); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// dropUnwritten deletes the layer's files, whose cached data the unmount would otherwise write. It makes
// one pass, because os.RemoveAll may loop forever on a file system that has stopped.
func (l *Layer) dropUnwritten() {
	overlays, _ := os.ReadDir(l.path(mergedDir))
	for _, e := range overlays {
		_ = unmount(l.path(mergedDir, e.Name()))
	}

	if l.scratch().Failed() {
		return
	}
	_ = disk.Walk(l.path(scratchDir), func(e *disk.Entry) error {
		if e.Type() != unix.S_IFREG || e.Stat.Blocks == 0 {
			return nil
		}
		return unix.Unlinkat(e.Dir, e.Name, 0)
	})
}
