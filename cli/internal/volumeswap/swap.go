// Package volumeswap replaces directories of this host with the data of volumes, all or none of them.
//
// Each replacement has a work directory beside its path, whose contents are its only state:
//
//	no marker              nothing is staged, and the path is untouched
//	marker and new data    the data is on disk, and the path may already have been set aside
//	only the marker        the path has the new data
//
// Every method can therefore be repeated after a power cut.
package volumeswap

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// Names in a work directory.
const (
	markerName = "staged"
	newName    = "new"
	treeName   = "tree"
)

// A Target is a path that gets the data of a claim.
type Target struct {
	Claim string
	Path  string // absolute and clean
	File  bool   // the claim holds only this file, under its base name
}

// A FillFunc writes a claim's files into an empty directory, and gives that the owner and mode of the
// volume's root.
type FillFunc func(claim, dir string) error

// A Swap is one attempt to replace some paths.
type Swap struct {
	ID      string // part of the names of the kept data; another attempt needs another ID
	Targets []Target
	// Preserve has files that keep their present contents, even below a target.
	Preserve []string
}

// A Kept is the former content of a path.
type Kept struct{ Path, At string }

// A unit is a target that is below no other, with the targets below it, outermost first.
type unit struct {
	Target
	nested []Target
	work   string
	kept   string // receives the former data
	holder string // the directory of kept, which Git ignores; empty if there is none
}

func (s *Swap) newUnit(t Target) *unit {
	dir, name := filepath.Split(t.Path)
	u := &unit{Target: t, work: filepath.Join(dir, "."+name+".skein-"+s.ID)}

	u.kept = t.Path + ".before-skein-" + s.ID
	if exists(u.kept) { // release 0.7.0 has begun the swap
		return u
	}

	holder := t.Path + ".replaced-" + s.ID
	u.kept = inplace.AsideIn(holder, t.Path)
	if u.kept != holder {
		u.holder = holder
	}
	return u
}

func (s *Swap) units() (units []*unit) {
	sorted := slices.SortedFunc(slices.Values(s.Targets), func(a, b Target) int { return cmp.Compare(a.Path, b.Path) })
	for _, t := range sorted {
		if i := slices.IndexFunc(units, func(u *unit) bool { return Contains(u.Path, t.Path) }); i >= 0 {
			units[i].nested = append(units[i].nested, t)
			continue
		}
		units = append(units, s.newUnit(t))
	}
	return units
}

// Contains reports whether path is dir or is below it.
func Contains(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

func (u *unit) in(name string) string { return filepath.Join(u.work, name) }

// exists reports true if the answer is unknown, so that the next step fails instead of being skipped.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// Stage writes the new data beside each path, durably. It changes no path. If it fails, it frees the
// space of the incomplete data.
func (s *Swap) Stage(fill FillFunc) error {
	for _, u := range s.units() {
		if exists(u.in(markerName)) {
			continue
		}
		if err := u.stage(fill, s.Preserve); err != nil {
			return errors.Join(err, os.RemoveAll(u.work))
		}
	}
	return nil
}

func (u *unit) stage(fill FillFunc, preserve []string) error {
	if err := os.RemoveAll(u.work); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(u.work), 0o755); err != nil {
		return err
	}
	if err := mkdirPrivate(u.work); err != nil {
		return err
	}

	for _, t := range append([]Target{u.Target}, u.nested...) {
		data, err := u.fetch(t, fill)
		if err != nil {
			return err
		}
		if err := u.insert(data, t.Path); err != nil {
			return err
		}
	}
	if err := u.preserve(preserve); err != nil {
		return err
	}

	if err := SyncFileSystem(u.work); err != nil {
		return err
	}
	if err := os.WriteFile(u.in(markerName), nil, 0o600); err != nil {
		return err
	}
	return atomicfile.SyncDir(u.work)
}

// fetch returns the name of a target's data in the work directory.
func (u *unit) fetch(t Target, fill FillFunc) (string, error) {
	tree := u.in(treeName)
	if err := os.RemoveAll(tree); err != nil {
		return "", err
	}
	if err := os.Mkdir(tree, 0o700); err != nil {
		return "", err
	}
	if err := fill(t.Claim, tree); err != nil || !t.File {
		return treeName, err
	}

	name := filepath.Join(treeName, filepath.Base(t.Path))
	if info, err := os.Lstat(u.in(name)); err != nil || !info.Mode().IsRegular() { // Docker would follow a link
		return "", fmt.Errorf("volume %s has no regular file %s", t.Claim, filepath.Base(t.Path))
	}
	return name, nil
}

// insert moves a name of the work directory to where path is in the new data. A container has chosen the
// links in that data, so none may lead out of it.
func (u *unit) insert(name, path string) error {
	rel, err := filepath.Rel(u.Path, path)
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(u.work)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // no writes are pending

	to := filepath.Join(newName, rel)
	if err := root.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	if err := root.RemoveAll(to); err != nil { // a mount point, or files that the mount has hidden
		return err
	}
	return root.Rename(name, to)
}

func (u *unit) preserve(files []string) error {
	const linkName = "link"
	for _, file := range files {
		if file == u.Path || !Contains(u.Path, file) || !exists(file) {
			continue
		}
		if err := os.Link(file, u.in(linkName)); err != nil {
			return err
		}
		if err := u.insert(linkName, file); err != nil {
			return err
		}
	}
	return nil
}

// Commit gives every path its staged data, durably. It returns where the former data is. An empty
// directory is not listed.
func (s *Swap) Commit() (kept []Kept, _ error) {
	units := s.units()
	for _, u := range units {
		if !exists(u.in(markerName)) {
			return nil, fmt.Errorf("the new data for %s is not staged", u.Path)
		}
	}

	for _, u := range units {
		if err := u.commit(); err != nil {
			return nil, err
		}
		if exists(u.kept) && !isEmptyDir(u.kept) {
			kept = append(kept, Kept{Path: u.Path, At: u.kept})
		}
	}
	return kept, nil
}

func (u *unit) commit() error {
	if !exists(u.in(newName)) {
		return u.sync() // an earlier call may have ended before this
	}

	switch {
	case !exists(u.Path):
	case !exists(u.kept):
		if err := u.setAside(); err != nil {
			return err
		}
	default: // since an interruption, Docker has created the missing directory
		if err := os.Remove(u.Path); err != nil {
			return err
		}
	}
	if err := os.Rename(u.in(newName), u.Path); err != nil {
		return err
	}
	return u.sync()
}

func (u *unit) setAside() error {
	if err := createHolder(u.holder); err != nil {
		return err
	}
	if err := os.Rename(u.Path, u.kept); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(u.kept))
}

func (u *unit) sync() error {
	return errors.Join(atomicfile.SyncDir(u.work), atomicfile.SyncDir(filepath.Dir(u.work)))
}

// IsStaged reports whether the work directory for a target's path still has its marker.
func (s *Swap) IsStaged(path string) bool {
	return slices.ContainsFunc(s.units(), func(u *unit) bool { return Contains(u.Path, path) && exists(u.in(markerName)) })
}

// Undo gives every path its former data back, and deletes the new data with any changes to it.
func (s *Swap) Undo() error {
	var errs []error
	for _, u := range s.units() {
		errs = append(errs, u.undo())
	}
	return errors.Join(errs...)
}

func (u *unit) undo() error {
	if !exists(u.in(markerName)) {
		return os.RemoveAll(u.work)
	}

	if !exists(u.in(newName)) && exists(u.Path) {
		if err := os.Rename(u.Path, u.in(newName)); err != nil {
			return err
		}
	}
	if exists(u.kept) {
		if err := os.Rename(u.kept, u.Path); err != nil {
			return err
		}
	}
	if err := u.sync(); err != nil {
		return err
	}
	return u.clean()
}

// Finish deletes the state of a committed swap. The caller must have recorded that Stage is not to be
// called again.
func (s *Swap) Finish() error {
	var errs []error
	for _, u := range s.units() {
		if isEmptyDir(u.kept) {
			errs = append(errs, os.Remove(u.kept))
		}
		errs = append(errs, u.clean())
	}
	return errors.Join(errs...)
}

// clean deletes the marker first, because without the new data it would mean a committed swap.
func (u *unit) clean() error {
	if exists(u.in(markerName)) {
		if err := os.Remove(u.in(markerName)); err != nil {
			return err
		}
		if err := atomicfile.SyncDir(u.work); err != nil {
			return err
		}
	}
	return errors.Join(os.RemoveAll(u.work), removeEmptyHolder(u.holder))
}

// Empty deletes the contents of a directory.
func Empty(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, entry.Name())))
	}
	return err
}

func isEmptyDir(path string) bool {
	if info, err := os.Lstat(path); err != nil || !info.IsDir() {
		return false
	}
	entries, err := os.ReadDir(path)
	return err == nil && len(entries) == 0
}

// A Disk is the file system on which a path is, or would be created.
type Disk struct {
	Device     uint64
	Size, Free int64 // bytes
	// MountPoint means that the path itself is one, so that it cannot be replaced.
	MountPoint bool
}
