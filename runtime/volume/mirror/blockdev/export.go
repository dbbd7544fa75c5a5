// Package blockdev turns a block device in a process into an ext4 mount, with only the kernel's
// FUSE and loop drivers. One process exports the device as a file. Another attaches a loop device
// to that file and mounts it. They must be separate: a process that waits for I/O on its own device
// cannot be killed.
package blockdev

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"strconv"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// A Device is a block device. Its methods are called concurrently.
type Device interface {
	io.ReaderAt
	io.WriterAt
	Zero(off, n int64) error
	Flush() error
	Size() int64
}

const (
	// maxRequest is the size of the largest request, and maxRequests their number at a time.
	maxRequest  = 256 << 10
	maxRequests = 16
	// maxBuffered limits the buffers of an export. Each idle reader and each write in progress holds
	// one for the largest request. Writes take turns, so more of them would not be faster.
	maxBuffered = 5 * maxRequest
)

// Export serves a device as the file at path until that is unmounted.
func Export(path string, d Device, log *slog.Logger) error {
	fd, err := mountFUSE(path)
	if err != nil {
		return err
	}

	root := &file{RawFileSystem: fuse.NewDefaultRawFileSystem(), device: d}
	options := &fuse.MountOptions{
		MaxWrite:                maxRequest,
		MaxBackground:           maxRequests,
		MaxInflightRequestBytes: maxBuffered,
		ExtraCapabilities:       fuse.CAP_ASYNC_DIO,
		DisableXAttrs:           true,
		DisableSplice:           true,
		Logger:                  slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	// With a mount point of this form, the library serves a descriptor that is already mounted.
	server, err := fuse.NewServer(root, "/dev/fd/"+strconv.Itoa(fd), options)
	if err != nil {
		unmountErr := Unmount(path)
		return errors.Join(fmt.Errorf("serve %s: %w", path, err), unmountErr)
	}

	go server.Serve()
	return nil
}

// mountFUSE creates a regular file at path and mounts a FUSE file system on it. It returns the
// descriptor on which the kernel sends the requests.
func mountFUSE(path string) (int, error) {
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return 0, err
	}

	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, fmt.Errorf("open /dev/fuse: %w", err)
	}

	const flags = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC | unix.MS_NOATIME
	options := fmt.Sprintf("fd=%d,rootmode=%o,user_id=0,group_id=0,allow_other,max_read=%d",
		fd, unix.S_IFREG, maxRequest)
	if err := unix.Mount("skein-mirror", path, "fuse", flags, options); err != nil {
		unix.Close(fd)
		return 0, &fs.PathError{Op: "mount", Path: path, Err: err}
	}
	return fd, nil
}

// A file is a FUSE file system whose root is a regular file.
type file struct {
	fuse.RawFileSystem // answers the requests that file does not implement

	device Device
}

// status hides the cause of an error, because ext4 treats only EIO as a failure of the device.
func status(err error) fuse.Status {
	if err != nil {
		return fuse.EIO
	}
	return fuse.OK
}

func (f *file) GetAttr(_ <-chan struct{}, _ *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	size := uint64(f.device.Size())
	out.Attr = fuse.Attr{
		Ino:     fuse.FUSE_ROOT_ID,
		Size:    size,
		Blocks:  size / sectorSize,
		Mode:    unix.S_IFREG | 0o600,
		Nlink:   1,
		Blksize: blockSize,
	}
	return fuse.OK
}

func (f *file) Open(_ <-chan struct{}, _ *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	out.OpenFlags = fuse.FOPEN_DIRECT_IO | fuse.FOPEN_NOFLUSH | fuse.FOPEN_PARALLEL_DIRECT_WRITES
	return fuse.OK
}

func (f *file) Read(_ <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	off := int64(in.Offset)
	size := f.device.Size()
	if off >= size {
		return fuse.ReadResultData(nil), fuse.OK
	}

	length := min(int64(in.Size), int64(len(buf)), size-off)
	n, err := f.device.ReadAt(buf[:length], off)
	return fuse.ReadResultData(buf[:n]), status(err)
}

func (f *file) Write(_ <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	n, err := f.device.WriteAt(data, int64(in.Offset))
	return uint32(n), status(err)
}

func (f *file) Fsync(<-chan struct{}, *fuse.FsyncIn) fuse.Status {
	err := f.device.Flush()
	return status(err)
}

// Fallocate receives the loop device's requests to discard and to write zeros.
func (f *file) Fallocate(_ <-chan struct{}, in *fuse.FallocateIn) fuse.Status {
	if in.Mode&(unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_ZERO_RANGE) == 0 {
		return fuse.OK // a copy allocates its space itself
	}

	err := f.device.Zero(int64(in.Offset), int64(in.Length))
	return status(err)
}

func (f *file) StatFs(_ <-chan struct{}, _ *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	// The loop device discards in these units.
	out.Bsize = blockSize
	out.Frsize = blockSize
	return fuse.OK
}
