package lab

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// blockFile is the backing file of a loop device. It simulates a faulty disk by responding slowly,
// hanging or returning errors.
//
// It is served over FUSE with the file itself as the root of the mount, so about a dozen operations
// are enough. Opcodes and struct layouts follow include/uapi/linux/fuse.h, version 7.31.
type blockFile struct {
	dev  int // file descriptor of /dev/fuse
	file *os.File
	size uint64
	// fault returns the fault that is currently injected.
	fault func() diskFault
}

// diskFault describes the behavior of a faulty disk.
type diskFault struct {
	Delay time.Duration // added to each flush
	Hang  bool          // writes and syncs block
	Fail  bool          // writes and syncs fail
}

// FUSE opcodes and constants needed to serve a single file.
const (
	fuseForget      = 2
	fuseGetattr     = 3
	fuseSetattr     = 4
	fuseOpen        = 14
	fuseRead        = 15
	fuseWrite       = 16
	fuseStatfs      = 17
	fuseRelease     = 18
	fuseFsync       = 20
	fuseFlush       = 25
	fuseInit        = 26
	fuseInterrupt   = 36
	fuseDestroy     = 38
	fuseBatchForget = 42

	fuseHeader   = 40 // size of a request header in bytes
	fuseMaxWrite = 128 << 10
	fuseDirect   = 1 << 0 // FOPEN_DIRECT_IO: only the loop device caches pages
	fuseBig      = 1 << 5 // FUSE_BIG_WRITES
)

// hangPollInterval is how often a blocked write checks whether the fault was cleared.
const hangPollInterval = 20 * time.Millisecond

// mountBlockFile mounts file over the empty file at path. The caller must call serve.
func mountBlockFile(file *os.File, path string, fault func() diskFault) (*blockFile, error) {
	info, err := file.Stat()
	if err != nil {
		return nil, fmt.Errorf("get disk size: %w", err)
	}
	dev, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/fuse: %w", err)
	}
	opts := fmt.Sprintf("fd=%d,rootmode=%o,user_id=0,group_id=0", dev, unix.S_IFREG|0o600)
	if err := unix.Mount("skein-lab", path, "fuse", unix.MS_NOSUID|unix.MS_NODEV, opts); err != nil {
		_ = unix.Close(dev)
		return nil, fmt.Errorf("mount disk at %s: %w", path, err)
	}
	return &blockFile{dev: dev, file: file, size: uint64(info.Size()), fault: fault}, nil
}

// serve handles requests until the file is unmounted.
func (b *blockFile) serve() error {
	defer func() { _ = unix.Close(b.dev) }()
	for {
		buf := make([]byte, fuseMaxWrite+4096)
		n, err := unix.Read(b.dev, buf)
		switch {
		case errors.Is(err, unix.EINTR), errors.Is(err, unix.ENOENT): // the request was canceled
		case errors.Is(err, unix.ENODEV):
			return nil
		case err != nil:
			return fmt.Errorf("serve disk: %w", err)
		case n >= fuseHeader:
			go b.handle(buf[:n]) // a hanging request must not block the others
		}
	}
}

// handle executes one request and writes the reply.
func (b *blockFile) handle(req []byte) {
	op := binary.NativeEndian.Uint32(req[4:])
	unique := binary.NativeEndian.Uint64(req[8:])
	switch op {
	case fuseForget, fuseBatchForget, fuseInterrupt:
		return // these have no reply
	}
	out, err := b.do(op, req[fuseHeader:])
	var code int32
	if err != nil {
		out = nil
		code = -int32(unix.EIO)
		var errno unix.Errno
		if errors.As(err, &errno) {
			code = -int32(errno)
		}
	}
	msg := make([]byte, 16, 16+len(out))
	binary.NativeEndian.PutUint32(msg, uint32(16+len(out)))
	binary.NativeEndian.PutUint32(msg[4:], uint32(code))
	binary.NativeEndian.PutUint64(msg[8:], unique)
	_, _ = unix.Write(b.dev, append(msg, out...)) // fails if the request was canceled
}

func (b *blockFile) do(op uint32, in []byte) ([]byte, error) {
	switch op {
	case fuseInit:
		return b.init(in), nil
	case fuseGetattr, fuseSetattr:
		return b.attr(), nil
	case fuseOpen:
		out := make([]byte, 16)
		binary.NativeEndian.PutUint32(out[8:], fuseDirect)
		return out, nil
	case fuseRead:
		offset := binary.NativeEndian.Uint64(in[8:])
		size := binary.NativeEndian.Uint32(in[16:])
		out := make([]byte, min(size, fuseMaxWrite))
		n, err := unix.Pread(int(b.file.Fd()), out, int64(offset))
		return out[:max(n, 0)], err
	case fuseWrite:
		if err := b.injectFault(0); err != nil {
			return nil, err
		}
		offset := binary.NativeEndian.Uint64(in[8:])
		size := binary.NativeEndian.Uint32(in[16:])
		if len(in) < 40+int(size) {
			return nil, unix.EINVAL
		}
		n, err := unix.Pwrite(int(b.file.Fd()), in[40:40+size], int64(offset))
		out := make([]byte, 8)
		binary.NativeEndian.PutUint32(out, uint32(max(n, 0)))
		return out, err
	case fuseFsync:
		if err := b.injectFault(b.fault().Delay); err != nil {
			return nil, err
		}
		return nil, unix.Fdatasync(int(b.file.Fd()))
	case fuseStatfs:
		return make([]byte, 80), nil
	case fuseFlush, fuseRelease, fuseDestroy:
		return nil, nil
	}
	return nil, unix.ENOSYS
}

// injectFault sleeps for delay, then blocks or fails according to the current fault.
func (b *blockFile) injectFault(delay time.Duration) error {
	time.Sleep(delay)
	for {
		switch f := b.fault(); {
		case f.Fail:
			return unix.EIO
		case !f.Hang:
			return nil
		}
		time.Sleep(hangPollInterval)
	}
}

func (b *blockFile) init(in []byte) []byte {
	out := make([]byte, 64)
	binary.NativeEndian.PutUint32(out, 7)
	binary.NativeEndian.PutUint32(out[4:], 31)
	binary.NativeEndian.PutUint32(out[8:], binary.NativeEndian.Uint32(in[8:])) // max_readahead
	binary.NativeEndian.PutUint32(out[12:], fuseBig)
	binary.NativeEndian.PutUint16(out[16:], 16) // max_background
	binary.NativeEndian.PutUint16(out[18:], 12)
	binary.NativeEndian.PutUint32(out[20:], fuseMaxWrite)
	binary.NativeEndian.PutUint32(out[24:], 1) // time_gran, in ns
	return out
}

// attr returns the file's attributes, which the kernel may cache for one second.
func (b *blockFile) attr() []byte {
	out := make([]byte, 16+88)
	binary.NativeEndian.PutUint64(out, 1)
	attr := out[16:]
	binary.NativeEndian.PutUint64(attr, 1) // inode
	binary.NativeEndian.PutUint64(attr[8:], b.size)
	binary.NativeEndian.PutUint64(attr[16:], b.size/512)
	binary.NativeEndian.PutUint32(attr[60:], unix.S_IFREG|0o600)
	binary.NativeEndian.PutUint32(attr[64:], 1) // links
	binary.NativeEndian.PutUint32(attr[80:], 4096)
	return out
}
