package volumesource

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/internal/backup/tartree"
)

// A stamp changes whenever a file is written or replaced.
type stamp struct {
	inode                   inode // zero if the platform has none
	size, modified, changed int64
}

type inode struct{ device, number uint64 }

// localDir reads a directory of this host.
type localDir struct {
	root   string
	before map[string]stamp
	packer tartree.Packer
	meter  meter
}

// readDir lists the directory before and after it reads the files, and fails if the lists differ.
func readDir(ctx context.Context, root string, opt *Options, add addFunc) error {
	root, err := filepath.EvalSymlinks(root)
	if err != nil {
		return clierr.Unreadable(err)
	}
	d := &localDir{root: root, before: map[string]stamp{}, meter: meter{report: opt.Progress}}
	err = d.walk(ctx, func(_, name string, info fs.FileInfo, now stamp) error {
		d.before[name] = now
		if !info.Mode().IsRegular() {
			return nil
		}
		d.meter.total += info.Size()
		return checkLock(name, info.Size(), opt)
	})
	if err != nil {
		return err
	}
	err = d.walk(ctx, func(file, name string, info fs.FileInfo, now stamp) error {
		if err := d.unchanged(name, now); err != nil {
			return err
		}
		err := d.addFile(file, name, info, add)
		if after, statErr := stampOf(file); err != nil && (statErr != nil || after != now) {
			return ChangedError(name)
		}
		return err
	})
	if err != nil {
		return err
	}
	err = d.walk(ctx, func(_, name string, _ fs.FileInfo, now stamp) error {
		defer delete(d.before, name)
		return d.unchanged(name, now)
	})
	for name := range d.before {
		if err == nil {
			return ChangedError(name)
		}
	}
	return err
}

func (d *localDir) unchanged(name string, now stamp) error {
	if old, ok := d.before[name]; !ok || old != now {
		return ChangedError(name)
	}
	return nil
}

// ChangedError reports that a file of a source was written while the source was being read.
func ChangedError(name string) error {
	return clierr.Failed(hintStop, "the source changed while it was being read, at %q", name)
}

// walk calls visit with the path, the name in the volume and the state of each file.
func (d *localDir) walk(ctx context.Context, visit func(file, name string, info fs.FileInfo, now stamp) error) error {
	err := filepath.Walk(d.root, func(file string, info fs.FileInfo, err error) error {
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		name, err := filepath.Rel(d.root, file)
		if err != nil {
			return err
		}
		now, err := stampOf(file)
		if err != nil {
			return err
		}
		return visit(file, filepath.ToSlash(name), info, now)
	})
	pathErr, ok := errors.AsType[*fs.PathError](err)
	switch {
	case ok && errors.Is(err, fs.ErrNotExist):
		return ChangedError(pathErr.Path)
	case ok && errors.Is(err, fs.ErrPermission):
		return clierr.Failed(`run skein as root, or pipe in the output of "sudo tar -c --xattrs -C DIRECTORY ."`, "cannot read %q: %v", pathErr.Path, pathErr.Err)
	}
	return err
}

func (d *localDir) addFile(file, name string, info fs.FileInfo, add addFunc) error {
	if info.Mode()&fs.ModeSocket != 0 {
		return nil // programs recreate their sockets
	}

	entry, err := d.packer.Open(file, name, info)
	if err != nil {
		return err
	}
	defer entry.Close()
	if entry.PAXRecords, err = attributes(file); err != nil {
		return err
	}

	if entry.Typeflag == tar.TypeLink {
		d.meter.done += info.Size()
	}
	if entry.Content == nil {
		return add(name, entry.Header, nil)
	}
	d.meter.Reader = entry.Content
	return add(name, entry.Header, &meteredFile{meter: &d.meter, file: entry.Content, start: d.meter.done})
}

// A meteredFile is a volumearchive.SparseFile. Its holes count as read.
type meteredFile struct {
	*meter
	file  *os.File
	start int64 // the meter's count at the beginning of the file
}

func (f *meteredFile) Seek(offset int64, whence int) (int64, error) {
	position, err := f.file.Seek(offset, whence)
	f.done = f.start + position
	f.report(f.done, f.total)
	return position, err
}

func (f *meteredFile) DataParts(size int64) ([]sparsetar.Part, error) {
	parts, err := sparsetar.DataParts(f.file, size)
	if err != nil {
		return nil, err
	}
	_, err = f.file.Seek(f.done-f.start, io.SeekStart)
	return parts, err
}
