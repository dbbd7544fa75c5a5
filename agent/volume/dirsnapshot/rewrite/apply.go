package rewrite

import (
	"context"
	"errors"
	"maps"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// Blocks has the content of the target's files.
type Blocks interface {
	// Get returns data that is valid until the next call.
	Get(blocks.ID) ([]byte, error)
}

type writer struct {
	*Plan
	ctx    context.Context
	blocks Blocks
	step   func(string)
	dirs   dirCache
	// touched has the directories whose metadata is set at the end.
	touched map[string]bool
	// syncsEach means that the file system ignores syncfs, as those in user space do.
	syncsEach bool
}

// Apply makes the changes, and then makes the whole tree durable. It calls step before each change.
func (p *Plan) Apply(ctx context.Context, source Blocks, step func(name string)) error {
	root, err := os.Open(disk.PathAt(int(p.Root.Fd()), "."))
	if err != nil {
		return pathError("open", "", err)
	}
	defer root.Close() // open since before the writes, so that syncfs reports their errors

	var fsStat unix.Statfs_t
	if err := unix.Fstatfs(int(root.Fd()), &fsStat); err != nil {
		return pathError("stat", "", err)
	}
	w := &writer{
		Plan: p, ctx: ctx, blocks: source, step: step, dirs: dirCache{root: p.Root}, touched: map[string]bool{},
		syncsEach: fsStat.Type == unix.FUSE_SUPER_MAGIC,
	}
	defer w.dirs.close()

	for _, phase := range []func() error{w.removeLeftovers, w.removeAll, w.writeAll, w.finishDirs} {
		if err := phase(); err != nil {
			return err
		}
	}
	step("sync the files")
	return pathError("sync", "", errors.Join(unix.Syncfs(int(root.Fd())), root.Sync()))
}

// removeLeftovers deletes the temporary files of an interrupted call.
func (w *writer) removeLeftovers() error {
	leftovers := slices.DeleteFunc(slices.Clone(w.Omitted), func(name string) bool { return path.Base(name) != TempName })
	if w.IsFile {
		leftovers = []string{TempName}
	}

	for _, name := range leftovers {
		dir, base, err := w.dirs.parent(name)
		if err != nil {
			return err
		}
		if err := unix.Unlinkat(dir, base, 0); err != nil && !errors.Is(err, unix.ENOENT) {
			return pathError("remove", name, err)
		}
		w.touched[parentOf(name)] = true
	}
	return nil
}

// removes reports whether the old file is deleted before the new one is written.
func (c *Change) removes() bool {
	isOverwritten := isRegular(c.Old) && hasContent(c.New)
	isKept := isDir(c.Old) && isDir(c.New)
	return c.Old != nil && !isOverwritten && !isKept
}

func (w *writer) removeAll() error {
	for _, c := range slices.Backward(w.Changes) {
		if !c.removes() {
			continue
		}
		dir, base, err := w.begin("remove", c.Path)
		if err != nil {
			return err
		}
		if err := w.remove(dir, base, c.Old); err != nil {
			return pathError("remove", c.Path, err)
		}
		w.touched[parentOf(c.Path)] = true
	}
	return nil
}

// begin precedes each change, and returns its directory.
func (w *writer) begin(action, name string) (dir int, base string, _ error) {
	w.step(action + " " + name)
	if w.ctx.Err() != nil {
		return 0, "", context.Cause(w.ctx)
	}
	return w.dirs.parent(name)
}

func (w *writer) remove(dir int, base string, old *replication.File) error {
	if !isDir(old) {
		if err := w.checkUnchanged(dir, base, old); err != nil {
			return err
		}
		return unix.Unlinkat(dir, base, 0)
	}

	err := unix.Unlinkat(dir, base, unix.AT_REMOVEDIR)
	if !errors.Is(err, unix.ENOTEMPTY) {
		return err
	}
	if err := removeSockets(dir, base); err != nil {
		return err
	}
	return unix.Unlinkat(dir, base, unix.AT_REMOVEDIR)
}

// checkUnchanged returns ErrChanged if a file has data that Present lacks. base is empty if dir is the file.
func (w *writer) checkUnchanged(dir int, base string, old *replication.File) error {
	var st unix.Stat_t
	if err := unix.Fstatat(dir, base, &st, unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH); err != nil {
		return err
	}
	if !w.Present.Describes(old.Path, &st) {
		return ErrChanged
	}
	return nil
}

// removeSockets deletes the sockets in a subdirectory. No snapshot has them.
func removeSockets(parent int, base string) error {
	fd, err := unix.Openat(parent, base, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	dir := os.NewFile(uintptr(fd), base)
	defer dir.Close()

	names, err := dir.Readdirnames(-1)
	for _, name := range names {
		err = errors.Join(err, removeSocket(fd, name))
	}
	return err
}

// removeSocket deletes a file if it exists and is a socket.
func removeSocket(dir int, base string) error {
	var st unix.Stat_t
	isSocket := unix.Fstatat(dir, base, &st, unix.AT_SYMLINK_NOFOLLOW) == nil && st.Mode&unix.S_IFMT == unix.S_IFSOCK
	if !isSocket {
		return nil
	}
	return unix.Unlinkat(dir, base, 0)
}

func (w *writer) writeAll() error {
	for _, c := range w.Changes {
		if c.New == nil {
			continue
		}
		if isDir(c.New) {
			w.touched[c.Path] = true
			if isDir(c.Old) || c.Path == "" {
				continue
			}
		}

		dir, base, err := w.begin("write", c.Path)
		if err != nil {
			return err
		}
		if err := w.write(dir, base, &c); err != nil {
			return pathError("write", c.Path, err)
		}
		if !c.inPlace {
			w.touched[parentOf(c.Path)] = true
		}
	}
	return nil
}

func (w *writer) write(dir int, base string, c *Change) error {
	if c.inPlace {
		err := w.overwrite(dir, base, c)
		if !errors.Is(err, unix.ETXTBSY) { // a running program can only be replaced
			return err
		}
		c.inPlace = false
	}
	if c.Old != nil && !c.removes() {
		return w.replace(dir, base, c)
	}

	if err := removeSocket(dir, base); err != nil {
		return err
	}
	return w.create(dir, base, c)
}

// create creates a path that does not exist.
func (w *writer) create(dir int, base string, c *Change) (err error) {
	f := c.New
	switch kind := f.Mode & unix.S_IFMT; {
	case f.Link != "":
		return w.link(dir, base, f.Link)
	case kind == unix.S_IFREG:
		return w.createFile(dir, base, c)
	case kind == unix.S_IFDIR:
		return unix.Mkdirat(dir, base, 0o700)
	case kind == unix.S_IFLNK:
		err = unix.Symlinkat(f.Target, dir, base)
	default:
		err = unix.Mknodat(dir, base, kind, int(f.Device))
	}

	if err != nil {
		return err
	}
	return setMetadata(dir, base, f)
}

func (w *writer) link(dir int, base, first string) error {
	from, err := disk.OpenBeneath(int(w.Root.Fd()), path.Dir(first), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(from)
	return unix.Linkat(from, path.Base(first), dir, base, 0)
}

// finishDirs sets the metadata of directories, once their contents are complete.
func (w *writer) finishDirs() error {
	for _, name := range slices.Backward(slices.SortedFunc(maps.Keys(w.touched), replication.ComparePaths)) {
		f := w.Target.File(name)
		if !isDir(f) || w.IsFile {
			continue
		}

		dir, base, err := w.begin("finish", name)
		if err != nil {
			return err
		}
		if err := w.finishDir(dir, base, f); err != nil {
			return pathError("set the metadata of", name, err)
		}
	}
	return nil
}

func (w *writer) finishDir(parent int, base string, f *replication.File) error {
	fd, err := unix.Openat(parent, base, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	if err := setMetadata(fd, ".", f); err != nil || !w.syncsEach {
		return err
	}
	return unix.Fsync(fd)
}

// setMetadata sets the owner first, because that clears setuid bits and capabilities.
func setMetadata(dir int, base string, f *replication.File) error {
	fd, err := unix.Openat(dir, base, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	hasOtherNames := !isDir(f) && st.Nlink > 1
	if st.Mode&unix.S_IFMT != f.Mode&unix.S_IFMT || hasOtherNames {
		return ErrChanged
	}

	if err := unix.Fchownat(fd, "", int(f.UID), int(f.GID), unix.AT_EMPTY_PATH); err != nil {
		return err
	}
	if f.Mode&unix.S_IFMT != unix.S_IFLNK {
		if err := unix.Chmod(path.Clean(disk.PathAt(fd, "")), f.Mode&0o7777); err != nil {
			return err
		}
	}
	if err := f.SetAttributes(disk.PathAt(dir, base)); err != nil {
		return err
	}

	times := []unix.Timespec{{Nsec: unix.UTIME_OMIT}, {Sec: f.ModTime.Unix(), Nsec: int64(f.ModTime.Nanosecond())}}
	return unix.UtimesNanoAt(dir, base, times, unix.AT_SYMLINK_NOFOLLOW)
}
