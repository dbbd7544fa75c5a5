package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// ImageDir is the initial content of a new volume: a path in the root file system of a container
// that has not started yet.
type ImageDir struct {
	Root []container.Mount
	Path string
}

// copyImage copies a directory of an image into an empty directory, preserving owners and modes. It
// does nothing if the image has no such directory.
func (s *Store) copyImage(ctx context.Context, from ImageDir, id, to string) error {
	root, err := s.openImage(from.Root, id)
	if err != nil {
		return err
	}
	defer unix.Close(root)
	// Symlinks resolve within the image.
	fd, err := disk.Openat2(root, strings.TrimPrefix(filepath.Clean("/"+from.Path), "/"), &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS,
	})
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
		return nil
	}
	if err != nil {
		return &fs.PathError{Op: "open", Path: from.Path, Err: err}
	}
	defer unix.Close(fd)
	room, err := availableBytes(to)
	if err != nil {
		return err
	}
	return copyFiles(ctx, id, disk.PathAt(fd, "."), to, room)
}

// copyFiles copies up to room bytes of a directory into an empty directory of the volume id.
func copyFiles(ctx context.Context, id, from, to string, room int64) error {
	reader, writer := io.Pipe()
	written := make(chan struct{})
	go func() {
		defer close(written)
		_, err := archive.Pack(ctx, writer, from, archive.About{ID: id, Volume: id})
		_ = writer.CloseWithError(err) // passes the error to the reader
	}()
	_, err := archive.Unpack(ctx, to, room, reader)
	_ = reader.CloseWithError(err) // unblocks the writer if it is still running
	<-written
	return err
}

// openImage mounts the layers of a root file system and returns a descriptor for the mount. It then
// detaches the mount, so that the mount is reachable only through the descriptor.
func (s *Store) openImage(root []container.Mount, id string) (fd int, err error) {
	layers, err := layersOf(root)
	if err != nil {
		return -1, err
	}
	target := filepath.Join(s.cfg.RunDir, "image-"+id)
	if err := os.MkdirAll(target, 0o700); err != nil {
		return -1, err
	}
	defer func() { err = errors.Join(err, os.Remove(target)) }()
	if len(layers) == 1 {
		err = unix.Mount(layers[0], target, "", unix.MS_BIND, "")
	} else {
		err = mountLayers(layers, target)
	}
	if err != nil {
		return -1, fmt.Errorf("mount the image: %w", err)
	}
	defer func() { err = errors.Join(err, unix.Unmount(target, unix.MNT_DETACH)) }()
	return unix.Open(target, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
}

// layersOf returns the read-only layer directories of a root file system, topmost first.
func layersOf(root []container.Mount) ([]string, error) {
	if len(root) != 1 {
		return nil, fmt.Errorf("unsupported root file system with %d mounts", len(root))
	}
	if slices.Contains(root[0].Options, "bind") || slices.Contains(root[0].Options, "rbind") {
		return []string{root[0].Source}, nil
	}
	for _, option := range root[0].Options {
		if layers, ok := strings.CutPrefix(option, "lowerdir="); ok {
			return strings.Split(layers, ":"), nil
		}
	}
	return nil, fmt.Errorf("unsupported root file system type %s", root[0].Type)
}

// mountLayers mounts an overlay of layers. It refers to them by descriptor, because many full paths
// would not fit in the mount options.
func mountLayers(layers []string, target string) error {
	short := make([]string, 0, len(layers))
	for _, layer := range layers {
		fd, err := unix.Open(layer, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
		if err != nil {
			return &fs.PathError{Op: "open layer", Path: layer, Err: err}
		}
		defer unix.Close(fd)
		short = append(short, "/proc/self/fd/"+strconv.Itoa(fd))
	}
	return unix.Mount("overlay", target, "overlay", unix.MS_RDONLY, "lowerdir="+strings.Join(short, ":"))
}
