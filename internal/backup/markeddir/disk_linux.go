package markeddir

import (
	"os"
	"syscall"
)

// diskUsage returns the bytes that df would report for the file system of f.
func diskUsage(f *os.File) (used, available uint64, _ error) {
	var st syscall.Statfs_t
	if err := syscall.Fstatfs(int(f.Fd()), &st); err != nil {
		return 0, 0, os.NewSyscallError("statfs", err)
	}
	block := uint64(st.Frsize)
	return (st.Blocks - st.Bfree) * block, st.Bavail * block, nil
}

// inheritOwner gives what root has created to the owner of the directory, so that a user can read the
// backups that the agent writes there.
func inheritOwner(root *os.Root, name string) {
	if os.Geteuid() != 0 {
		return
	}
	info, err := root.Stat(".")
	if err != nil {
		return
	}
	if owner, ok := info.Sys().(*syscall.Stat_t); ok && owner.Uid != 0 {
		_ = root.Lchown(name, int(owner.Uid), int(owner.Gid)) // not every file system has owners
	}
}
