//go:build runcserve

// This file is compiled into runc's package of the same path: see ../serve.go and ../hooks.sed.

package libcontainer

import (
	"errors"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/opencontainers/cgroups"
	"github.com/opencontainers/runc/internal/pathrs"
	"github.com/opencontainers/runc/libcontainer/configs"
	"github.com/opencontainers/runc/libcontainer/seccomp"
)

// Resident says that this process starts many containers. It is set before the first.
var Resident bool

// prepared is what a resident runc works out once, and each "runc init" would anew.
type prepared struct {
	Seccomp      *seccomp.Filter `json:",omitempty"`
	CgroupMounts []cgroups.Mount `json:",omitempty"` // of v1; they take a reading of all the machine's mounts
}

// given is what was prepared for this "runc init".
var given prepared

// accept is called by "runc init". Nothing was prepared for one whose runc is not resident.
func (p *prepared) accept() {
	if p != nil {
		given, pathrs.Direct = *p, true
	}
}

var cgroupMounts = sync.OnceValue(func() []cgroups.Mount {
	if cgroups.IsCgroup2UnifiedMode() {
		return nil
	}
	mounts, _ := cgroups.GetCgroupMounts(false) // without them "runc init" looks, and has the words
	return mounts
})

// prepare adds to what "runc init" is sent. The container's stored state stays as runc has it.
func prepare(to *initConfig) *initConfig {
	if !Resident {
		return to
	}
	to.Prepared = &prepared{CgroupMounts: cgroupMounts()}
	if to.Config.Seccomp == nil {
		return to
	}
	if filter, err := seccomp.Compiled(to.Config.Seccomp); err == nil {
		config := *to.Config
		config.Seccomp = &configs.Seccomp{} // runc refuses it, should it come to load that
		to.Config, to.Prepared.Seccomp = &config, filter
	}
	return to
}

// loadSeccomp confines this thread. It returns the descriptor of a listener, or -1.
func (p prepared) loadSeccomp(compileAndLoad func(*configs.Seccomp) (int, error), profile *configs.Seccomp) (int, error) {
	if p.Seccomp == nil {
		return compileAndLoad(profile)
	}
	return -1, p.Seccomp.Load()
}

func (p prepared) cgroupMounts() ([]cgroups.Mount, error) {
	if p.CgroupMounts == nil {
		return cgroups.GetCgroupMounts(false)
	}
	return p.CgroupMounts, nil
}

// bindCgroup mounts the container's group of one v1 hierarchy in the tmpfs that runc has just made
// for them. runc's way guards against links of the image and against other processes at each step,
// of which there are none in there.
func (p prepared) bindCgroup(c *mountConfig, m *configs.Mount) error {
	if p.CgroupMounts != nil && bindReadOnly(c.root, m) == nil {
		return nil
	}
	return mountToRootfs(c, mountEntry{Mount: m})
}

// bindReadOnly has mounted nothing if it fails.
func bindReadOnly(root *os.File, m *configs.Mount) error {
	const usual = unix.MS_BIND | unix.MS_REC | unix.MS_RDONLY | defaultMountFlags | unix.MS_RELATIME
	if m.Flags != usual || len(m.PropagationFlags) > 0 {
		return errors.ErrUnsupported
	}
	tree, err := unix.OpenTree(unix.AT_FDCWD, m.Source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(tree)
	err = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{
		Attr_set: unix.MOUNT_ATTR_RDONLY | unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NODEV | unix.MOUNT_ATTR_NOEXEC | unix.MOUNT_ATTR_RELATIME,
		Attr_clr: unix.MOUNT_ATTR__ATIME,
	})
	if err != nil {
		return err
	}
	dir, err := unix.Openat2(int(root.Fd()), filepath.Dir(m.Destination), &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_SYMLINKS,
	})
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	name := filepath.Base(m.Destination)
	if err := unix.Mkdirat(dir, name, 0o755); err != nil {
		return err
	}
	return unix.MoveMount(tree, "", dir, name, unix.MOVE_MOUNT_F_EMPTY_PATH) // it follows no link
}
