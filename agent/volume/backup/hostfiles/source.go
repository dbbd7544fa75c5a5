package hostfiles

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/exclude"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/replication"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// A Source is a planned path that is open for reading. Its disk cannot be unmounted until it is closed.
type Source struct {
	Tree *replication.Tree
	*filter
}

// Open opens a planned path. It follows no symbolic link, because the plan has resolved the trusted ones.
func Open(p *skeinv1.PlannedHostPath) (*Source, error) {
	f, err := newFilter(p)
	if err != nil {
		return nil, err
	}

	dir := p.GetPath().GetPath()
	tree := &replication.Tree{Omit: f.omits, OmitDir: f.omitsDir}
	if p.GetPath().GetFile() {
		dir = filepath.Dir(p.GetPath().GetPath())
		tree = &replication.Tree{Only: filepath.Base(p.GetPath().GetPath())}
	}

	fd, err := disk.Openat2(unix.AT_FDCWD, dir, &unix.OpenHow{Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS})
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	tree.Dir = os.NewFile(uintptr(fd), p.GetPath().GetPath())

	s := &Source{Tree: tree, filter: f}
	if err := checkDisk(p); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// checkDisk returns an error if the disk of a path has been unmounted since it was planned.
func checkDisk(p *skeinv1.PlannedHostPath) error {
	mounts, err := systemMounts()
	if err != nil {
		return err
	}
	if mountPoint := p.GetPath().GetMountPoint(); !mountTable(mounts).has(mountPoint) {
		return errors.New("the disk at " + mountPoint + " was unmounted during the backup")
	}
	return nil
}

// Close closes the path.
func (s *Source) Close() { _ = s.Tree.Dir.Close() }

// Skipped returns the value of SavedHostPath.Skipped, after the files have been read.
func (s *Source) Skipped() (paths [][]byte) {
	for _, path := range slices.Sorted(maps.Keys(s.skipped)) {
		paths = append(paths, []byte(path))
	}
	return paths
}

// A filter selects the files of a planned directory. Its methods take paths that are relative to that.
type filter struct {
	root     string
	patterns exclude.List
	skipped  map[string]bool // absolute
}

func newFilter(p *skeinv1.PlannedHostPath) (*filter, error) {
	patterns, err := exclude.Parse(p.GetPath().GetExclude())
	f := &filter{root: p.GetPath().GetPath(), patterns: patterns, skipped: map[string]bool{}}
	for _, path := range p.GetPath().GetSkipped() {
		f.skipped[string(path)] = true
	}
	return f, err
}

func (f *filter) omits(path string) bool {
	if len(f.skipped)+len(f.patterns) == 0 {
		return false
	}
	path = f.root + "/" + path
	return f.skipped[path] || f.patterns.Matches(path)
}

// omitsDir omits the directories that hold backups, or the files of a restore that has not finished.
func (f *filter) omitsDir(parentFD int, name, path string) bool {
	if strings.HasPrefix(name, clusterbackup.StagingPrefix) {
		return true
	}

	isBackup := IsBackupDir(parentFD, name)
	if isBackup {
		f.skipped[f.root+"/"+path] = true
	}
	return isBackup
}

// IsBackupDir reports whether a subdirectory of an open directory belongs to a destination of backups.
func IsBackupDir(parentFD int, name string) bool {
	var st unix.Stat_t
	return clusterbackup.IsBackupEntry(name) && unix.Fstatat(parentFD, clusterbackup.MarkFile, &st, unix.AT_SYMLINK_NOFOLLOW) == nil
}

const unlimited = math.MaxInt64

// measure returns the size of the files that a backup would save, without their holes. It stops above limit.
func measure(ctx context.Context, p *skeinv1.PlannedHostPath, limit int64) (int64, error) {
	f, err := newFilter(p)
	if err != nil {
		return 0, err
	}

	var size int64
	linked := map[uint64]bool{}
	err = filepath.WalkDir(p.GetPath().GetPath(), func(name string, entry fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}

		path, isInside := strings.CutPrefix(name, p.GetPath().GetPath()+"/")
		isOmitted := isInside && (f.omits(path) || entry.IsDir() && holdsBackups(name))
		switch {
		case isOmitted && entry.IsDir():
			return fs.SkipDir
		case isOmitted || !entry.Type().IsRegular():
			return nil
		}

		size += sizeOf(entry, linked)
		if size > limit {
			return fs.SkipAll
		}
		return nil
	})
	return size, err
}

func holdsBackups(dir string) bool {
	if !clusterbackup.IsBackupEntry(filepath.Base(dir)) {
		return false
	}
	_, err := os.Lstat(filepath.Join(filepath.Dir(dir), clusterbackup.MarkFile))
	return err == nil
}

// sizeOf counts a file with several names once, and one that has been deleted not at all.
func sizeOf(entry fs.DirEntry, linked map[uint64]bool) int64 {
	info, err := entry.Info()
	if err != nil {
		return 0
	}

	st := info.Sys().(*syscall.Stat_t)
	if linked[st.Ino] {
		return 0
	}
	if st.Nlink > 1 {
		linked[st.Ino] = true
	}
	return min(st.Size, st.Blocks*512)
}

func isEmpty(dir string) bool {
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()

	_, err = f.Readdirnames(1)
	return errors.Is(err, io.EOF)
}

// parentsOf describes the directories above a path, from the top, without the root.
func parentsOf(path string) (parents []*skeinv1.HostDirectory, _ error) {
	for dir := filepath.Dir(path); dir != "/"; dir = filepath.Dir(dir) {
		var st unix.Stat_t
		if err := unix.Stat(dir, &st); err != nil {
			return nil, &fs.PathError{Op: "stat", Path: dir, Err: err}
		}
		access, accessErr := readACL(dir, "system.posix_acl_access")
		inherited, defaultErr := readACL(dir, "system.posix_acl_default")
		if err := errors.Join(accessErr, defaultErr); err != nil {
			return nil, err
		}
		parents = append(parents, &skeinv1.HostDirectory{Uid: st.Uid, Gid: st.Gid, Mode: st.Mode & 0o7777, AccessAcl: access, DefaultAcl: inherited})
	}

	slices.Reverse(parents)
	return parents, nil
}

// readACL returns an empty value if a directory has no such ACL.
func readACL(dir, name string) ([]byte, error) {
	value, err := xattr.Get(dir, name)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	return []byte(value), err
}
