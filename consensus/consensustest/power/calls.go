package power

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// call is a system call that may change files under the root.
type call struct {
	path string            // relative to the root
	sync bool              // the call syncs path
	nth  int               // sequence number of the sync
	done func(int64) error // called with the return value on success
}

// decodeCall decodes a system call at entry. It returns nil if the call changes nothing under the
// root.
func (t *tracer) decodeCall(pid int, number uint64, args [6]uint64) (*call, error) {
	switch number {
	case unix.SYS_FSYNC, unix.SYS_FDATASYNC:
		return t.syncCall(pid, args)
	case unix.SYS_WRITE, unix.SYS_PWRITE64, unix.SYS_FTRUNCATE, unix.SYS_FALLOCATE:
		return t.writeCall(pid, number, args)
	case unix.SYS_OPENAT, unix.SYS_MKDIRAT, unix.SYS_UNLINKAT, unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2:
		return t.dirCall(pid, number, args)
	case unix.SYS_MMAP:
		if args[2]&unix.PROT_WRITE == 0 || args[3]&unix.MAP_SHARED == 0 || int32(args[4]) < 0 {
			return nil, nil
		}
		return t.unsupported(pid, number, args[4])
	case unix.SYS_WRITEV, unix.SYS_PWRITEV, unix.SYS_PWRITEV2:
		return t.unsupported(pid, number, args[0])
	case unix.SYS_COPY_FILE_RANGE:
		return t.unsupported(pid, number, args[2])
	case unix.SYS_SENDFILE:
		return t.unsupported(pid, number, args[0])
	case unix.SYS_LINKAT, unix.SYS_SYMLINKAT, unix.SYS_TRUNCATE:
		return nil, fmt.Errorf("system call %d is not modeled", number)
	}
	return nil, nil
}

func (t *tracer) unsupported(pid int, number, fd uint64) (*call, error) {
	path, err := t.file(pid, fd)
	if err == nil && path != "" {
		err = fmt.Errorf("system call %d on %s is not modeled", number, path)
	}
	return nil, err
}

// file returns the path of an open file relative to the root, or "" if it is outside the root or
// deleted.
func (t *tracer) file(pid int, fd uint64) (string, error) {
	path, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", pid, int32(fd)))
	if errors.Is(err, os.ErrNotExist) {
		return "", nil // the call will fail
	}
	if err != nil {
		return "", fmt.Errorf("inspect file descriptor: %w", err)
	}
	return t.relative(path), nil
}

func (t *tracer) relative(path string) string {
	rel, err := filepath.Rel(t.workload.Root, path)
	if err != nil || rel == ".." || strings.HasPrefix(rel, "../") || strings.HasSuffix(rel, " (deleted)") {
		return ""
	}
	return rel
}

func (t *tracer) syncCall(pid int, args [6]uint64) (*call, error) {
	path, err := t.file(pid, args[0])
	if err != nil || path == "" {
		return nil, err
	}
	n := t.disk.find(path)
	seq := t.disk.seq
	if n == nil {
		return nil, fmt.Errorf("sync of unknown file %s", path)
	}
	return &call{path: path, sync: true, done: func(int64) error {
		if t.workload.Skip == nil || !t.workload.Skip(path) {
			n.sync(seq)
		}
		return nil
	}}, nil
}

func (t *tracer) writeCall(pid int, number uint64, args [6]uint64) (*call, error) {
	path, err := t.file(pid, args[0])
	if err != nil || path == "" {
		return nil, err
	}
	n := t.disk.find(path)
	if n == nil {
		return nil, fmt.Errorf("write to unknown file %s", path)
	}
	off := int64(args[3])
	switch number {
	case unix.SYS_FTRUNCATE:
		return &call{path: path, done: func(int64) error {
			t.disk.resize(n, int64(args[1]), true)
			return nil
		}}, nil
	case unix.SYS_FALLOCATE:
		if args[1] != 0 {
			return nil, fmt.Errorf("fallocate of %s with mode %#x is not modeled", path, args[1])
		}
		return &call{path: path, done: func(int64) error {
			t.disk.resize(n, int64(args[2]+args[3]), false)
			return nil
		}}, nil
	case unix.SYS_WRITE:
		if off, err = position(pid, args[0], n.size); err != nil {
			return nil, err
		}
	}
	return &call{path: path, done: func(written int64) error {
		data, err := readMemory(pid, args[1], int(written))
		if err == nil && written > 0 {
			t.disk.write(n, off, data)
		}
		return err
	}}, nil
}

// position returns the offset of the next write to fd.
func position(pid int, fd uint64, size int64) (int64, error) {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/fdinfo/%d", pid, fd))
	if err != nil {
		return 0, fmt.Errorf("inspect file descriptor: %w", err)
	}
	var pos, flags int64
	if _, err := fmt.Sscanf(string(raw), "pos:\t%d\nflags:\t%o\n", &pos, &flags); err != nil {
		return 0, fmt.Errorf("inspect file descriptor: %w", err)
	}
	if flags&unix.O_APPEND != 0 {
		pos = size
	}
	return pos, nil
}

func (t *tracer) dirCall(pid int, number uint64, args [6]uint64) (*call, error) {
	path, err := t.path(pid, args[0], args[1])
	if err != nil || path == "" {
		return nil, err
	}
	dir := filepath.Dir(path)
	name := filepath.Base(path)
	c := &call{path: path}
	switch number {
	case unix.SYS_OPENAT:
		c.done = func(int64) error { return t.opened(path, args[2]) }
	case unix.SYS_MKDIRAT:
		c.done = func(int64) error { return t.disk.rename(dir, map[string]*node{name: newDir()}) }
	case unix.SYS_UNLINKAT:
		c.done = func(int64) error { return t.disk.rename(dir, map[string]*node{name: nil}) }
	default:
		to, err := t.path(pid, args[2], args[3])
		if err != nil {
			return nil, err
		}
		if filepath.Dir(to) != dir || number == unix.SYS_RENAMEAT2 && args[4] != 0 {
			return nil, fmt.Errorf("rename of %s to %q is not modeled", path, to)
		}
		c.done = func(int64) error {
			return t.disk.rename(dir, map[string]*node{name: nil, filepath.Base(to): t.disk.find(path)})
		}
	}
	return c, nil
}

func (t *tracer) opened(path string, flags uint64) error {
	n := t.disk.find(path)
	if n == nil && flags&unix.O_CREAT != 0 {
		return t.disk.rename(filepath.Dir(path), map[string]*node{filepath.Base(path): {}})
	}
	if n != nil && flags&unix.O_TRUNC != 0 && n.size > 0 {
		t.disk.resize(n, 0, true)
	}
	return nil
}

// path returns a call's path argument relative to the root, or "" if it is outside the root.
func (t *tracer) path(pid int, dir, addr uint64) (string, error) {
	raw, err := readMemory(pid, addr, unix.PathMax)
	if err != nil {
		return "", err
	}
	raw, _, terminated := bytes.Cut(raw, []byte{0})
	if !terminated {
		return "", errors.New("path of " + strconv.Itoa(len(raw)) + " bytes is not NUL-terminated")
	}
	path := string(raw)
	if filepath.IsAbs(path) || int32(dir) == unix.AT_FDCWD {
		return t.relative(path), nil // the working directory is outside the root
	}
	base, err := t.file(pid, dir)
	if err != nil || base == "" {
		return "", err
	}
	return filepath.Join(base, path), nil
}

// readMemory reads up to limit bytes of the process's memory. It returns fewer if the mapping ends.
func readMemory(pid int, addr uint64, limit int) ([]byte, error) {
	data := make([]byte, limit)
	if limit == 0 {
		return data, nil
	}
	// Read paths one page at a time, because the next page may not be mapped.
	for got := 0; got < limit; {
		length := min(limit-got, 4096-int((addr+uint64(got))%4096))
		if limit != unix.PathMax {
			length = limit - got
		}
		local := []unix.Iovec{{Base: &data[got]}}
		local[0].SetLen(length)
		n, err := unix.ProcessVMReadv(pid, local, []unix.RemoteIovec{{Base: uintptr(addr) + uintptr(got), Len: length}}, 0)
		if err != nil {
			if got > 0 {
				return data[:got], nil
			}
			return nil, fmt.Errorf("read the program's memory: %w", err)
		}
		got += n
		if limit == unix.PathMax && bytes.IndexByte(data[got-n:got], 0) >= 0 {
			return data[:got], nil
		}
	}
	return data, nil
}
