package volume

import (
	"io/fs"
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
)

// quota is a file system's project quota. New files inherit the project of their directory.
type quota interface {
	// Enforced reports whether the file system of dir enforces project quotas.
	Enforced(dir string) bool
	// Project returns the project of dir, or 0 if it has none.
	Project(dir string) (uint32, error)
	// Assign puts dir, the directories and regular files under it, and all future files into a
	// project. dir itself is assigned last, so if dir has the project, Assign has finished. Project 0
	// stands for none.
	Assign(dir string, project uint32) error
	// Limit sets the size limit of a project.
	Limit(dir string, project uint32, bytes int64) error
	// Used returns the usage and limit of a project. A limit of 0 means unlimited.
	Used(dir string, project uint32) (bytes, files, limit int64, err error)
}

// Constants from linux/fs.h, linux/quota.h and linux/dqblk_xfs.h.
const (
	ioctlGetAttr = 0x801c581f // FS_IOC_FSGETXATTR
	ioctlSetAttr = 0x401c5820 // FS_IOC_FSSETXATTR
	inherit      = 0x200      // FS_XFLAG_PROJINHERIT

	projectQuota = 2 // PRJQUOTA
	getQuota     = 0x800007<<8 | projectQuota
	setQuota     = 0x800008<<8 | projectQuota
	getState     = 0x5805<<8 | projectQuota // Q_XGETQSTAT

	stateEnforced = 1 << 5 // FS_QUOTA_PDQ_ENFD
	validLimits   = 1      // QIF_BLIMITS
	limitUnit     = 1024   // QIF_DQBLKSIZE
)

// wholeBlocks rounds a limit up to whole blocks, as block-based file systems do.
func wholeBlocks(bytes int64) int64 {
	const block = 4096
	return (max(bytes, 0) + block - 1) / block * block
}

type fileAttr struct { // struct fsxattr
	Flags, ExtentSize, Extents, Project, CowExtentSize uint32
	_                                                  [8]byte
}

type quotaBlock struct { // struct if_dqblk
	HardBytes, SoftBytes, Used    uint64 // limits in units of limitUnit, Used in bytes
	HardFiles, SoftFiles, Files   uint64
	BytesGraceEnds, FilesGraceEnd uint64
	Valid                         uint32
	_                             uint32
}

type quotaState struct { // struct fs_quota_stat
	Version int8
	_       int8
	Flags   uint16
	_       [76]byte
}

// projects implements quota with the kernel's project quotas. It requires Linux 5.14.
type projects struct{}

// quotaControl calls quotactl_fd.
func quotaControl(dir string, command uintptr, id uint32, argument unsafe.Pointer) error {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	defer unix.Close(fd)
	if _, _, errno := unix.Syscall6(unix.SYS_QUOTACTL_FD, uintptr(fd), command, uintptr(id), uintptr(argument), 0, 0); errno != 0 {
		return &fs.PathError{Op: "quotactl", Path: dir, Err: errno}
	}
	return nil
}

func (projects) Enforced(dir string) bool {
	state := quotaState{Version: 1}
	err := quotaControl(dir, getState, 0, unsafe.Pointer(&state))
	runtime.KeepAlive(&state)
	return err == nil && state.Flags&stateEnforced != 0
}

func (projects) Limit(dir string, project uint32, bytes int64) error {
	block := quotaBlock{HardBytes: uint64(wholeBlocks(bytes)) / limitUnit, Valid: validLimits}
	err := quotaControl(dir, setQuota, project, unsafe.Pointer(&block))
	runtime.KeepAlive(&block)
	return err
}

func (projects) Used(dir string, project uint32) (bytes, files, limit int64, err error) {
	var block quotaBlock
	err = quotaControl(dir, getQuota, project, unsafe.Pointer(&block))
	runtime.KeepAlive(&block)
	return int64(block.Used), int64(block.Files), int64(block.HardBytes * limitUnit), err
}

func (projects) Project(dir string) (uint32, error) {
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	var attr fileAttr
	err = fileAttrs(f, ioctlGetAttr, &attr)
	return attr.Project, err
}

func (projects) Assign(dir string, project uint32) error {
	// Directories are assigned before their contents, so files that are created concurrently
	// inherit the project.
	err := disk.Walk(dir, func(e *disk.Entry) error {
		if e.IsRoot() || e.Type() != unix.S_IFDIR && e.Type() != unix.S_IFREG {
			return nil
		}
		f, err := e.Open()
		if err != nil {
			return err
		}
		defer f.Close()
		return assign(f, project, e.Type() == unix.S_IFDIR)
	})
	if err != nil {
		return err
	}
	root, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	return assign(root, project, true)
}

func assign(f *os.File, project uint32, isDir bool) error {
	var attr fileAttr
	if err := fileAttrs(f, ioctlGetAttr, &attr); err != nil {
		return err
	}
	want := attr
	want.Project = project
	want.Flags &^= inherit
	if isDir && project != 0 {
		want.Flags |= inherit
	}
	if want == attr {
		return nil
	}
	return fileAttrs(f, ioctlSetAttr, &want)
}

func fileAttrs(f *os.File, request uintptr, attr *fileAttr) error {
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(unsafe.Pointer(attr)))
	runtime.KeepAlive(attr)
	if errno != 0 {
		return &fs.PathError{Op: "read or set the project of", Path: f.Name(), Err: errno}
	}
	return nil
}
