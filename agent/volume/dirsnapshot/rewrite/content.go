package rewrite

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// openFile never blocks on a pipe that has taken the place of a file.
func openFile(dir int, base string, flags int) (*os.File, error) {
	fd, err := unix.Openat(dir, base, flags|unix.O_WRONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), base), nil
}

func (w *writer) createFile(dir int, base string, c *Change) error {
	f, err := openFile(dir, base, unix.O_CREAT|unix.O_EXCL)
	if err != nil {
		return err
	}
	return errors.Join(w.fill(f, dir, base, c), f.Close())
}

func (w *writer) overwrite(dir int, base string, c *Change) error {
	f, err := openFile(dir, base, 0)
	if err != nil {
		return err
	}

	var st unix.Stat_t
	err = unix.Fstat(int(f.Fd()), &st)
	isPlanned := st.Nlink == 1 && w.Present.Describes(c.Path, &st)
	if err == nil && !isPlanned {
		err = ErrChanged
	}
	if err == nil {
		err = w.fill(f, dir, base, c)
	}
	return errors.Join(err, f.Close())
}

// replace gives a path a new inode, so that the other names of the old one keep their content.
func (w *writer) replace(dir int, base string, c *Change) error {
	err := w.createFile(dir, TempName, c)
	if err == nil {
		w.step("rename " + c.Path)
		err = w.checkUnchanged(dir, base, c.Old)
	}
	if err == nil {
		err = unix.Renameat(dir, TempName, dir, base)
	}

	if err != nil {
		_ = unix.Unlinkat(dir, TempName, 0) // the next call tries again
	}
	return err
}

// fill writes the content and the metadata of a regular file.
func (w *writer) fill(f *os.File, dir int, base string, c *Change) error {
	for i := range c.written() {
		w.step("write a block of " + c.Path)
		if w.ctx.Err() != nil {
			return context.Cause(w.ctx)
		}
		if err := w.writeBlock(f, c, i); err != nil {
			return err
		}
	}

	if err := f.Truncate(c.New.Size); err != nil {
		return err
	}
	w.step("set the metadata of " + c.Path)
	if err := setMetadata(dir, base, c.New); err != nil || !w.syncsEach {
		return err
	}
	return f.Sync()
}

func (w *writer) writeBlock(f *os.File, c *Change, i int) error {
	offset := int64(i) * c.New.BlockSize()
	id := blockID(c.New, i)
	if id == (blocks.ID{}) {
		if !c.inPlace || offset >= c.Old.Size {
			return nil
		}
		return punchHole(f, offset, c.New.BlockSize())
	}

	data, err := w.blocks.Get(id)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, offset)
	return err
}

func punchHole(f *os.File, offset, length int64) error {
	err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, offset, length)
	if errors.Is(err, unix.ENOTSUP) {
		_, err = f.WriteAt(make([]byte, length), offset)
	}
	return err
}
