package blockdev

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

const blockSize = 4096

// features are those of ext4 that every supported kernel has. The defaults of mke2fs depend on its
// version, and the volume must be able to move to an older host.
const features = "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg," +
	"sparse_super,large_file,huge_file,dir_nlink,extra_isize,metadata_csum"

func findTool(name string) (string, error) {
	for _, candidate := range []string{name, "/usr/sbin/" + name, "/sbin/" + name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("mirrored volumes need the program %s; install the package e2fsprogs on the node", name)
}

// run runs a program of e2fsprogs on the device. Exit codes up to maxCode mean success.
func (l Loop) run(ctx context.Context, maxCode int, name string, args ...string) error {
	path, err := findTool(name)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, path, append(args, l.Name())...)
	cmd.Env = []string{"LC_ALL=C"}
	out, err := cmd.CombinedOutput()
	if exit, ok := errors.AsType[*exec.ExitError](err); err == nil || ok && exit.Exited() && exit.ExitCode() <= maxCode {
		return nil
	}
	out = bytes.Join(bytes.Fields(out), []byte(" "))
	return fmt.Errorf("%s: %w: %s", name, err, out[max(0, len(out)-300):])
}

// Format creates an empty file system.
func (l Loop) Format(ctx context.Context) error {
	return l.run(ctx, 0, "mke2fs", "-q", "-F", "-t", "ext4", "-b", strconv.Itoa(blockSize), "-I", "256", "-i", "8192", "-m", "0",
		"-O", features, "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0")
}

// ErrDamaged means that a file system needs a manual repair.
var ErrDamaged = errors.New("the file system is damaged")

// hasErrors reports whether the kernel has recorded an error in the superblock.
func (l Loop) hasErrors() (bool, error) {
	const (
		magicOffset = 1024 + 0x38 // followed by the state
		magic       = 0xef53
		errorState  = 2
	)
	var fields [4]byte
	if _, err := l.ReadAt(fields[:], magicOffset); err != nil {
		return false, err
	}
	if binary.LittleEndian.Uint16(fields[:]) != magic {
		return false, fmt.Errorf("%w: it has no superblock", ErrDamaged)
	}
	return binary.LittleEndian.Uint16(fields[2:])&errorState != 0, nil
}

// Mount mounts the file system at dir, which it creates. If the kernel has found errors in the file
// system, Mount first makes the repairs that are safe without a user.
//
// The file system stays writable after an error, so the caller must call [Mount.Check] regularly.
// With errors=remount-ro, ext4 would discard its current transaction, and an fsync that is in
// progress could still succeed.
func (l Loop) Mount(ctx context.Context, dir string) error {
	hasErrors, err := l.hasErrors()
	if err != nil {
		return err
	}
	if hasErrors {
		if err := l.run(ctx, 2, "e2fsck", "-p"); err != nil {
			return fmt.Errorf("%w: %w", ErrDamaged, err)
		}
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	err = unix.Mount(l.Name(), dir, "ext4", 0, "errors=continue")
	if errors.Is(err, unix.EUCLEAN) || errors.Is(err, unix.EBADMSG) || errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("%w: mount: %w", ErrDamaged, err)
	}
	if err != nil {
		return &fs.PathError{Op: "mount", Path: dir, Err: err}
	}
	return nil
}

// A Mount is the directory at which a Loop is mounted.
type Mount string

// Exists reports whether a file system is mounted. It does no I/O.
func (m Mount) Exists() bool {
	var st unix.Statx_t
	return unix.Statx(unix.AT_FDCWD, string(m), unix.AT_STATX_DONT_SYNC, 0, &st) == nil && st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// device returns the name of the loop device.
func (m Mount) device() (string, error) {
	var st unix.Stat_t
	if err := unix.Stat(string(m), &st); err != nil {
		return "", &fs.PathError{Op: "stat", Path: string(m), Err: err}
	}
	if unix.Major(st.Dev) != 7 {
		return "", fmt.Errorf("%s is not on a loop device", m)
	}
	target, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)))
	return filepath.Base(target), err
}

// openDevice opens the loop device for reading.
func (m Mount) openDevice() (Loop, error) {
	name, err := m.device()
	if err != nil {
		return Loop{}, err
	}
	file, err := os.Open("/dev/" + name)
	return Loop{file}, err
}

// ErrStopped means that a file system accepts no more writes, and must be mounted again.
var ErrStopped = errors.New("the file system was stopped after an error")

// Check returns ErrStopped if the kernel has found an error in the file system. If that is still
// writable, Check first flushes it and shuts it down.
func (m Mount) Check() error {
	if m.Failed() {
		return ErrStopped
	}
	loop, err := m.openDevice()
	if err != nil {
		return err
	}
	defer loop.Close()
	if hasErrors, err := loop.hasErrors(); !hasErrors { // reads the kernel's cached superblock
		return err
	}
	const shutdown = 0x8004587d // EXT4_IOC_SHUTDOWN
	var mode uint32             // EXT4_GOING_FLAGS_DEFAULT writes the data, the journal and the superblock
	if err := m.call("shut down", func(fd int) error { return ioctl(fd, shutdown, unsafe.Pointer(&mode)) }); err != nil {
		return fmt.Errorf("%w: %w", ErrStopped, err)
	}
	return ErrStopped
}

// Failed reports whether the kernel has stopped writing to the file system.
func (m Mount) Failed() bool {
	name, err := m.device()
	if err != nil {
		return errors.Is(err, unix.EIO)
	}
	options, _ := os.ReadFile("/proc/fs/ext4/" + name + "/options") // empty if it was unmounted meanwhile
	return slices.ContainsFunc(strings.Fields(string(options)), func(o string) bool { return o == "ro" || o == "emergency_ro" || o == "shutdown" })
}

func (m Mount) call(op string, call func(fd int) error) error {
	fd, err := unix.Open(string(m), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err == nil {
		err = call(fd)
		unix.Close(fd)
	}
	if err != nil {
		return &fs.PathError{Op: op, Path: string(m), Err: err}
	}
	return nil
}

func ioctl(fd int, request uintptr, arg unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(arg)); errno != 0 {
		return errno
	}
	return nil
}

// Sync flushes all data to the device.
func (m Mount) Sync() error { return m.call("sync", unix.Syncfs) }

// Grow extends the file system to the current size of the exported file.
func (m Mount) Grow(exported string) error {
	info, err := os.Stat(exported) // also makes the kernel read the size
	if err != nil {
		return err
	}
	loop, err := m.openDevice()
	if err != nil {
		return err
	}
	defer loop.Close()
	const countLow, countHigh = 1024 + 0x4, 1024 + 0x150 // in the superblock
	var head [2048]byte
	if _, err := loop.ReadAt(head[:], 0); err != nil {
		return err
	}
	blocks := uint64(info.Size() / blockSize)
	if uint64(binary.LittleEndian.Uint32(head[countHigh:]))<<32|uint64(binary.LittleEndian.Uint32(head[countLow:])) >= blocks {
		return nil
	}
	if err := unix.IoctlSetInt(int(loop.Fd()), unix.LOOP_SET_CAPACITY, 0); err != nil {
		return fmt.Errorf("resize %s: %w", loop.Name(), err)
	}
	const resizeFS = 0x40086610 // EXT4_IOC_RESIZE_FS
	return m.call("resize", func(fd int) error { return ioctl(fd, resizeFS, unsafe.Pointer(&blocks)) })
}

// Trim discards the free blocks.
func (m Mount) Trim() error {
	const trim = 0xc0185879 // FITRIM
	extent := struct{ start, length, minLength uint64 }{0, math.MaxUint64, 1 << 20}
	return m.call("trim", func(fd int) error { return ioctl(fd, trim, unsafe.Pointer(&extent)) })
}

// Usage returns the used and the usable bytes, and the number of files.
func (m Mount) Usage() (used, size, files int64, err error) {
	var st unix.Statfs_t
	err = m.call("statfs", func(fd int) error { return unix.Fstatfs(fd, &st) })
	used = int64(st.Blocks-st.Bfree) * st.Bsize
	return used, used + int64(st.Bavail)*st.Bsize, int64(st.Files - st.Ffree), err
}
