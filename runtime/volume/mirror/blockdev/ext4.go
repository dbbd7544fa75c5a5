package blockdev

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strconv"

	"golang.org/x/sys/unix"
)

const blockSize = 4096

// features are those of ext4 that every supported kernel has. The defaults of mke2fs depend on its
// version, and the volume must be able to move to an older host.
const features = "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg," +
	"sparse_super,large_file,huge_file,dir_nlink,extra_isize,metadata_csum"

// mountOptions apply to every writable mount; see [Loop.Mount].
const mountOptions = "errors=continue"

// The positions on the device of the superblock's fields, which are little-endian.
const (
	superblockStart = 1024
	superblockEnd   = 2048

	blockCountLowOffset  = superblockStart + 0x4   // 32 bits
	magicOffset          = superblockStart + 0x38  // 16 bits, followed by 16 bits of state
	blockCountHighOffset = superblockStart + 0x150 // 32 bits
)

const (
	ext4Magic      = 0xef53
	stateHasErrors = 2 // a flag in the superblock's state
)

const (
	// e2fsckRepaired is the highest exit code with which e2fsck leaves no errors behind.
	e2fsckRepaired = 2
	// maxToolOutput is how many bytes from the end of a program's output an error includes.
	maxToolOutput = 300
)

// findTool returns the path of a program of e2fsprogs, whose directory PATH may lack.
func findTool(name string) (string, error) {
	for _, candidate := range []string{name, "/usr/sbin/" + name, "/sbin/" + name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf(
		"mirrored volumes need the program %s; install the package e2fsprogs on the node", name)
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
	if err == nil {
		return nil
	}

	exit, ok := errors.AsType[*exec.ExitError](err)
	if ok && exit.Exited() && exit.ExitCode() <= maxCode {
		return nil
	}

	line := bytes.Join(bytes.Fields(out), []byte(" "))
	tail := line[max(0, len(line)-maxToolOutput):]
	return fmt.Errorf("%s: %w: %s", name, err, tail)
}

// Format creates an empty file system.
func (l Loop) Format(ctx context.Context) error {
	return l.format(ctx, "-O", features, "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0")
}

// format runs mke2fs with the options of all volumes, and those of a layout.
func (l Loop) format(ctx context.Context, layout ...string) error {
	args := []string{
		"-q", "-F",
		"-t", "ext4",
		"-b", strconv.Itoa(blockSize),
		"-I", "256", // size of an inode
		"-i", "8192", // bytes of space for each inode
		"-m", "0", // percentage of blocks that are reserved for root
	}
	return l.run(ctx, 0, "mke2fs", append(args, layout...)...)
}

// ErrDamaged means that a file system needs a manual repair.
var ErrDamaged = errors.New("the file system is damaged")

// hasErrors reports whether the kernel has recorded an error in the superblock.
func (l Loop) hasErrors() (bool, error) {
	var fields [4]byte
	if _, err := l.ReadAt(fields[:], magicOffset); err != nil {
		return false, err
	}

	magic := binary.LittleEndian.Uint16(fields[:2])
	state := binary.LittleEndian.Uint16(fields[2:])
	if magic != ext4Magic {
		return false, fmt.Errorf("%w: it has no superblock", ErrDamaged)
	}
	return state&stateHasErrors != 0, nil
}

// blockCount returns the size of the file system in blocks, according to the superblock.
func (l Loop) blockCount() (uint64, error) {
	var head [superblockEnd]byte
	if _, err := l.ReadAt(head[:], 0); err != nil {
		return 0, err
	}

	low := binary.LittleEndian.Uint32(head[blockCountLowOffset:])
	high := binary.LittleEndian.Uint32(head[blockCountHighOffset:])
	return uint64(high)<<32 | uint64(low), nil
}

// Mount mounts the file system at dir, which it creates. If the kernel has found errors in the file
// system, Mount first makes the repairs that are safe without a user.
//
// The file system stays writable after an error, so the caller must call [Mount.Check] regularly.
// With errors=remount-ro, ext4 would discard its current transaction, and an fsync that is in
// progress could still succeed.
func (l Loop) Mount(ctx context.Context, dir string) error {
	return l.mount(ctx, dir, mountOptions)
}

// mount implements Mount. It uses the first list of options that the kernel accepts.
func (l Loop) mount(ctx context.Context, dir string, choices ...string) error {
	hasErrors, err := l.hasErrors()
	if err != nil {
		return err
	}
	if hasErrors {
		if err := l.run(ctx, e2fsckRepaired, "e2fsck", "-p"); err != nil {
			return fmt.Errorf("%w: %w", ErrDamaged, err)
		}
	}

	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	for _, options := range choices {
		err = unix.Mount(l.Name(), dir, "ext4", 0, options)
		if !errors.Is(err, unix.EINVAL) {
			break
		}
	}
	if errors.Is(err, unix.EUCLEAN) || errors.Is(err, unix.EBADMSG) || errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("%w: mount: %w", ErrDamaged, err)
	}
	if err != nil {
		return &fs.PathError{Op: "mount", Path: dir, Err: err}
	}
	return nil
}
