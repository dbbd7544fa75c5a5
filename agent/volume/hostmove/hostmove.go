// Package hostmove moves the files of a host path into a volume, and back. It deletes none of the user's
// files, and every step can be repeated after a power cut.
//
// The caller resolves symbolic links with [Resolve], and ensures that no container can write to the parent directory.
package hostmove

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/project/holder"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// Resolve follows the links in a path as a mount does. Containers can write to the untrusted directories.
func Resolve(path string, untrusted []string) (string, error) {
	return volume.ResolveHost(path, untrusted)
}

// Contents summarizes a file or a directory tree.
type Contents struct {
	File  bool
	Bytes int64 // disk space
}

// Inspect returns the contents of a path, or why it cannot be renamed and copied.
func Inspect(ctx context.Context, path string) (Contents, error) {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Contents{}, fmt.Errorf("%s does not exist", path)
	case err != nil:
		return Contents{}, err
	case !info.IsDir() && !info.Mode().IsRegular():
		return Contents{}, fmt.Errorf("%s is neither a directory nor a regular file", path)
	}
	if err := checkRenamable(path); err != nil {
		return Contents{}, err
	}
	return scan(ctx, path)
}

// InspectTarget returns the free space for a copy beside a path, or why that could not replace the path.
func InspectTarget(path string) (free int64, _ error) {
	if err := checkRenamable(path); err != nil {
		return 0, err
	}
	return freeBytes(filepath.Dir(path))
}

func freeBytes(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return int64(st.Bavail) * st.Bsize, nil
}

// checkRenamable returns an error unless a path, which may be missing, can be renamed as a whole.
func checkRenamable(path string) error {
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(path))
	if err != nil {
		return err
	}
	if len(mounts) > 0 {
		return fmt.Errorf("a file system is mounted at %s, so %s cannot be renamed", mounts[0].Mountpoint, path)
	}

	if err := unix.Access(filepath.Dir(path), unix.W_OK); err != nil {
		return fmt.Errorf("cannot write to %s: %w", filepath.Dir(path), err)
	}
	return nil
}

func scan(ctx context.Context, path string) (c Contents, _ error) {
	counted := map[uint64]bool{} // the inodes with several names
	err := filepath.WalkDir(path, func(name string, entry fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = entry.Info()
		}
		if errors.Is(err, fs.ErrNotExist) && name != path { // the services may still be running
			return nil
		}
		if err != nil {
			return err
		}

		st := info.Sys().(*syscall.Stat_t)
		c.File = name == path && !entry.IsDir()
		if !counted[st.Ino] {
			c.Bytes += st.Blocks * 512
		}
		if st.Nlink > 1 && !entry.IsDir() {
			counted[st.Ino] = true
		}
		return ctx.Err()
	})
	return c, err
}

// A Move is the move of one path, in either direction.
type Move struct {
	Path string
	// Aside is the new name of the file or directory that is at Path. See inplace.AsideName.
	Aside string
	// FileName is the name in the volume if Path is a file, and otherwise empty.
	FileName string
}

// workDir returns a directory beside Aside that only root can enter.
func (m Move) workDir() string {
	return filepath.Join(filepath.Dir(m.Aside), "."+filepath.Base(m.Aside)+".tmp")
}

// dataDir returns the directory in workDir that corresponds to the volume's root.
func (m Move) dataDir() string { return filepath.Join(m.workDir(), "data") }

func (m Move) resetWorkDir() error {
	if err := os.RemoveAll(m.workDir()); err != nil {
		return err
	}
	if err := holder.Create(inplace.HolderOf(m.Aside)); err != nil {
		return err
	}
	if err := os.Mkdir(m.workDir(), 0o700); err != nil {
		return err
	}
	return os.Mkdir(m.dataDir(), 0o755)
}

// CancelExport gives the original its name again. It returns the new name of what has taken its place, or "".
func (m Move) CancelExport() (displaced string, _ error) {
	if err := m.CancelStage(); err != nil {
		return "", err
	}
	switch {
	case exists(m.Aside):
	case exists(m.Path):
		return "", nil
	default: // after a power cut, the original may be on a disk that is not mounted yet
		return "", fmt.Errorf("neither %s nor %s exists; mount their disk, or put the data back", m.Path, m.Aside)
	}

	displaced, err := displace(m.Path, inplace.AsideName(m.Path, true, time.Now()))
	if err != nil {
		return "", err
	}
	if err := rename(m.Aside, m.Path); err != nil {
		return "", err
	}
	return displaced, holder.RemoveEmpty(inplace.HolderOf(m.Aside))
}

// Stage unpacks the archive of a volume beside the path.
func (m Move) Stage(ctx context.Context, r io.Reader) error {
	if err := m.resetWorkDir(); err != nil {
		return err
	}
	dir, err := os.Open(m.workDir())
	if err != nil {
		return err
	}
	defer dir.Close()

	free, err := freeBytes(m.workDir())
	if err != nil {
		return err
	}
	if _, err := archive.Unpack(ctx, m.dataDir(), free, r); err != nil {
		return err
	}

	if m.FileName != "" { // a link would give the project another file of the host
		if info, err := os.Lstat(m.staged()); err != nil || !info.Mode().IsRegular() {
			return fmt.Errorf("the volume has no regular file %s", m.FileName)
		}
	}
	return os.NewSyscallError("syncfs", unix.Syncfs(int(dir.Fd())))
}

func (m Move) staged() string { return filepath.Join(m.dataDir(), m.FileName) }

// Place renames the result of Stage to the path. It returns the new name of what was there, or "".
func (m Move) Place() (displaced string, _ error) {
	if exists(m.staged()) {
		if _, err := displace(m.Path, m.Aside); err != nil {
			return "", err
		}
		if err := rename(m.staged(), m.Path); err != nil {
			return "", err
		}
	}
	if !exists(m.Path) {
		return "", fmt.Errorf("the copy of %s has vanished; check that its disk is mounted", m.Path)
	}

	if exists(m.Aside) {
		displaced = m.Aside
	}
	return displaced, m.CancelStage()
}

// CancelStage removes the result of Stage.
func (m Move) CancelStage() error {
	if err := os.RemoveAll(m.workDir()); err != nil {
		return err
	}
	return holder.RemoveEmpty(inplace.HolderOf(m.Aside))
}

func renameAside(path, aside string) error {
	if err := holder.Create(inplace.HolderOf(aside)); err != nil {
		return err
	}
	return rename(path, aside)
}

// displace renames path if it exists, and returns its new name. It removes an empty directory, which Docker
// creates for a missing bind mount.
func displace(path, to string) (string, error) {
	if !exists(path) || unix.Rmdir(path) == nil {
		return "", nil
	}
	return to, renameAside(path, to)
}

// rename renames durably, and replaces nothing. Not every file system supports RENAME_NOREPLACE.
func rename(from, to string) error {
	if exists(to) {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: fs.ErrExist}
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(filepath.Dir(to)), atomicfile.SyncDir(filepath.Dir(from)))
}

// exists reports false only if the path is certainly missing.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
