// Package blockdev turns a block device in a process into an ext4 mount, with only the kernel's
// FUSE and loop drivers. One process exports the device as a file. Another attaches a loop device
// to that file and mounts it. They must be separate: a process that waits for I/O on its own device
// cannot be killed.
package blockdev

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"unsafe"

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
	// maxWrites limits the writes in progress on a device, each of which occupies a worker and its
	// buffer. Writes take turns, so more of them would not be faster.
	maxWrites = 5
)

// The layout of a worker's buffer. It holds a request, and then the reply. The data of a write, and
// that of a read, starts at a multiple of dataAlignment, where it is copied fastest.
const (
	dataAlignment = 4096
	writeHeader   = int(unsafe.Sizeof(fuse.WriteIn{}))
	replyHeader   = int(unsafe.Sizeof(fuse.OutHeader{}))
	requestStart  = dataAlignment - writeHeader
	bufferSize    = maxRequest + 3*dataAlignment

	opcodeOffset = unsafe.Offsetof(fuse.InHeader{}.Opcode)
	uniqueOffset = unsafe.Offsetof(fuse.InHeader{}.Unique)
	opcodeWrite  = 16 // FUSE_WRITE
)

// An Exporter serves devices as files. They share its workers, so an idle device has neither a thread
// nor a buffer.
type Exporter struct {
	log     *slog.Logger
	workers *workerPool
}

// NewExporter returns an Exporter. It uses no resources until the first call of Export.
func NewExporter(log *slog.Logger) *Exporter {
	return &Exporter{log: log, workers: newWorkerPool(spareTimeout)}
}

// Export serves a device as the file at path until that is unmounted.
func (x *Exporter) Export(path string, d Device) error {
	fd, err := mountFUSE(path)
	if err != nil {
		return err
	}

	root := &file{RawFileSystem: fuse.NewDefaultRawFileSystem(), device: d}
	options := &fuse.MountOptions{
		MaxWrite:          maxRequest,
		MaxBackground:     maxRequests,
		ExtraCapabilities: fuse.CAP_ASYNC_DIO,
		DisableXAttrs:     true,
		Logger:            slog.NewLogLogger(x.log.Handler(), slog.LevelDebug),
	}
	// A fuse.Server would keep several threads and their buffers in read(2) for each device.
	e := &export{exporter: x, path: path, fd: fd, protocol: fuse.NewProtocolServer(root, options)}

	if err := x.workers.add(fd, e.serveRequest); err != nil {
		unix.Close(fd)
		unmountErr := Unmount(path)
		return errors.Join(fmt.Errorf("serve %s: %w", path, err), unmountErr)
	}
	return nil
}

// An export is the connection on which the kernel sends the requests for one device.
type export struct {
	exporter *Exporter
	path     string
	fd       int
	protocol *fuse.ProtocolServer

	requests sync.WaitGroup // those that have been read and not answered
	writes   atomic.Int32   // among requests; none is read while there are maxWrites
}

// serveRequest reads one request and answers it. The next one can be read meanwhile.
func (e *export) serveRequest(buf []byte) {
	workers := e.exporter.workers

	n, err := unix.Read(e.fd, buf[requestStart:])
	interrupted := errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINTR) || errors.Is(err, unix.ENOENT)
	if interrupted {
		workers.resume(e.fd)
		return
	}
	if err != nil {
		e.close(err)
		return
	}

	e.requests.Add(1)
	defer e.requests.Done()

	requestEnd := requestStart + n
	request := buf[requestStart:requestEnd]
	dataStart := (requestEnd + replyHeader + dataAlignment - 1) / dataAlignment * dataAlignment
	reply := buf[dataStart-replyHeader:]

	if binary.NativeEndian.Uint32(request[opcodeOffset:]) != opcodeWrite {
		workers.resume(e.fd)
		e.answer(request, reply)
		return
	}

	if e.writes.Add(1) < maxWrites {
		workers.resume(e.fd)
	}
	e.answer(request, reply)
	if wasAtLimit := e.writes.Add(-1) == maxWrites-1; wasAtLimit {
		workers.resume(e.fd)
	}
}

// answer carries out a request, and uses the space in reply to send the result.
func (e *export) answer(request, reply []byte) {
	n, code := e.protocol.HandleRequest([][]byte{request}, [][]byte{reply})
	if !code.Ok() {
		// The kernel would otherwise wait forever.
		header := fuse.OutHeader{Length: uint32(replyHeader), Status: -int32(code)}
		header.Unique = binary.NativeEndian.Uint64(request[uniqueOffset:])
		n, _ = binary.Encode(reply, binary.NativeEndian, header) // reply is large enough
	}
	if n == 0 {
		return // the request has no reply
	}

	_, err := unix.Write(e.fd, reply[:n])
	abandoned := errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENODEV)
	if err != nil && !abandoned {
		e.exporter.log.Warn("cannot answer a request for a device", "path", e.path, "err", err)
	}
}

// close ends the connection after a read has failed. Further I/O on the device fails.
func (e *export) close(cause error) {
	if unmounted := errors.Is(cause, unix.ENODEV); !unmounted {
		e.exporter.log.Warn("cannot read the requests for a device", "path", e.path, "err", cause)
	}

	e.requests.Wait() // their replies must not go to another file with the same descriptor
	e.exporter.workers.remove(e.fd)
	unix.Close(e.fd)
}

// mountFUSE creates a regular file at path and mounts a FUSE file system on it. It returns the
// descriptor on which the kernel sends the requests.
func mountFUSE(path string) (int, error) {
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return 0, err
	}

	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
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
