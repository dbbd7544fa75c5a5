package extract

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// stagePrefix starts the name of the directory that holds the files until they are verified.
const stagePrefix = ".skein-extract-"

// A Request selects a path of a volume, and its destination.
type Request struct {
	// Path is clean and relative to the volume's root, which is "".
	Path string
	// To is the local name of the copy. If To is a directory or ends with a separator, the copy is
	// created in it. The files of the volume's root are always created directly in To.
	To string
	// Name, if not empty, replaces the last element of Path. The copy of the root then has its own directory.
	Name string
	// Replace allows overwriting files, and adding to directories. Other files are never deleted.
	Replace bool
	// Notice receives messages about files that are skipped, and about extra downloads.
	Notice func(string)
}

// A Result describes the extracted files.
type Result struct {
	Target string // the local name of the copy
	Files  int    // including links, but not directories
	Bytes  int64  // the size of the regular files, including holes
	// Failed counts the files and directories that this host cannot create, such as those with a
	// name that its file system rejects. It excludes devices and pipes, which have no data.
	Failed int
	// Outside has the symbolic links whose targets may be outside the copy.
	Outside []string
}

// An ExistsError reports a destination that would be overwritten.
type ExistsError struct {
	Name string
	// Replaceable means that Request.Replace allows it.
	Replaceable bool
}

func (e *ExistsError) Error() string {
	if e.Replaceable {
		return e.Name + " already exists"
	}
	return e.Name + " already exists, and is not a regular file"
}

// Extract copies a path to the local file system. The files stay in a temporary directory until
// all of them are verified, so a failed download changes nothing.
func (v *Volume) Extract(ctx context.Context, req Request) (_ *Result, err error) {
	dest, err := findDestination(req)
	if err != nil {
		return nil, err
	}
	if dest.create {
		if err := os.Mkdir(dest.dir, 0o777); err != nil {
			return nil, err
		}
		defer func() {
			if err != nil {
				_ = os.Remove(dest.dir) // fails if files have been moved into it
			}
		}()
	}

	root, err := os.OpenRoot(dest.dir)
	if err != nil {
		return nil, err
	}
	defer func() { _ = root.Close() }() // no writes are pending

	stage := stagePrefix + rand.Text()
	if err := root.Mkdir(stage, 0o700); err != nil {
		return nil, fmt.Errorf("write to %s: %w", dest.dir, err)
	}
	defer func() { err = cmp.Or(err, root.RemoveAll(stage)) }()

	staged, err := root.OpenRoot(stage)
	if err != nil {
		return nil, err
	}
	u := newUnpacker(staged, req, dest.name)
	err = v.unpack(ctx, u)
	if err := cmp.Or(err, staged.Close(), ctx.Err()); err != nil {
		return nil, err
	}

	m := &mover{root: root, stage: stage, replace: req.Replace}
	if err := m.moveAll(); err != nil {
		return nil, err
	}
	// A read-only directory cannot be moved, so the permissions come last.
	if err := u.dirs.Finish(root, root.Chmod); err != nil {
		return nil, err
	}
	u.result.Target = filepath.Join(dest.dir, dest.name)
	return &u.result, nil
}

// unpack writes the files of the request.
func (v *Volume) unpack(ctx context.Context, u *unpacker) error {
	if err := v.walkTree(ctx, u.req.Path, u.add); err != nil {
		return err
	}
	if len(u.pending) == 0 {
		return nil
	}

	if !v.Indexed() {
		u.req.Notice("reading the archive again, because the path has hard links to files elsewhere in the volume")
	}
	if err := v.walkFiles(ctx, slices.Collect(maps.Keys(u.pending)), u.addLinked); err != nil {
		return err
	}
	if len(u.pending) > 0 {
		return v.damaged(fmt.Errorf("the files of %d hard links are missing", len(u.pending)))
	}
	return nil
}

// A destination is the place of the copy.
type destination struct {
	dir    string
	name   string // in dir; "." if the copy's contents are created directly in dir
	create bool   // dir does not exist
}

// findDestination fails early if the request would overwrite something. The mover checks that again.
func findDestination(req Request) (destination, error) {
	_, name := split(req.Path)
	name = cmp.Or(req.Name, name, ".")
	to := filepath.Clean(req.To)

	var dest destination
	switch info, err := os.Stat(to); {
	case err == nil && info.IsDir():
		dest = destination{dir: to, name: name}
	case err == nil && !info.Mode().IsRegular():
		return dest, &ExistsError{Name: to}
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return dest, err
	case req.To != "" && os.IsPathSeparator(req.To[len(req.To)-1]):
		return destination{dir: to, name: name, create: true}, nil
	default:
		dest = destination{dir: filepath.Dir(to), name: filepath.Base(to)}
	}

	if req.Replace {
		return dest, nil
	}
	if dest.name == "." {
		entries, err := os.ReadDir(dest.dir)
		if len(entries) > 0 {
			return dest, &ExistsError{Name: filepath.Join(dest.dir, entries[0].Name()), Replaceable: true}
		}
		return dest, err
	}
	target := filepath.Join(dest.dir, dest.name)
	if _, err := os.Lstat(target); err == nil {
		return dest, &ExistsError{Name: target, Replaceable: true}
	}
	return dest, nil
}

// A mover moves the contents of the directory stage to its parent. It never follows a symbolic link.
type mover struct {
	root    *os.Root
	stage   string
	replace bool
	moves   []move
}

type move struct {
	name   string
	remove bool // a file is in the way of a directory
}

// moveAll moves nothing if any file is in the way.
func (m *mover) moveAll() error {
	if err := m.plan("."); err != nil {
		return err
	}

	for _, move := range m.moves {
		if move.remove {
			if err := m.root.Remove(move.name); err != nil {
				return err
			}
		}
		if err := m.root.Rename(filepath.Join(m.stage, move.name), move.name); err != nil {
			return err
		}
	}
	return nil
}

// plan adds the moves for a directory that exists on both sides.
func (m *mover) plan(dir string) error {
	f, err := m.root.Open(filepath.Join(m.stage, dir))
	if err != nil {
		return err
	}
	entries, err := f.ReadDir(-1)
	f.Close()
	if err != nil {
		return err
	}

	for _, staged := range entries {
		name := filepath.Join(dir, staged.Name())
		existing, err := m.root.Lstat(name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			m.moves = append(m.moves, move{name: name})
		case err != nil:
			return err
		case existing.IsDir() && !staged.IsDir():
			return &ExistsError{Name: filepath.Join(m.root.Name(), name)}
		case !m.replace:
			return &ExistsError{Name: filepath.Join(m.root.Name(), name), Replaceable: true}
		case existing.IsDir():
			if err := m.plan(name); err != nil {
				return err
			}
		default:
			m.moves = append(m.moves, move{name: name, remove: staged.IsDir()})
		}
	}
	return nil
}
