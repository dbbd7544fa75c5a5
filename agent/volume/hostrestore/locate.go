package hostrestore

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"
	"unicode/utf8"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/runtime/volume"
)

// locate checks a path, and chooses the place of its copy. Containers can write to the untrusted directories.
func (r *Restorer) locate(p Path, untrusted []string) (*entry, error) {
	if !path.IsAbs(p.Name) || path.Clean(p.Name) != p.Name {
		return nil, fmt.Errorf("%.300q is not a clean, absolute path", p.Name)
	}
	if p.Link != nil {
		return r.locateLink(p, untrusted)
	}
	if p.Inner != "" && !fs.ValidPath(p.Inner) {
		return nil, fmt.Errorf("%.300q is not a name in an archive", p.Inner)
	}
	resolved, err := volume.ResolveHost(p.Name, untrusted)
	if err != nil {
		return nil, err
	}
	if err := r.checkPlace(p.Name, resolved, p.Project); err != nil {
		return nil, err
	}

	e := &entry{Name: p.Name, Path: resolved, File: p.File, Phase: staging, Exclude: p.Exclude, inner: p.Inner}
	if resolved == p.Name {
		e.Parents = p.Parents
	}
	for _, skipped := range p.Skipped {
		e.keep(skipped, p.Name)
	}
	e.keep(resolveMount(r.cfg.DataDir), resolved)
	return e, e.chooseWork()
}

// checkPlace returns an error if no restore may write to a name, which leads to resolved.
func (r *Restorer) checkPlace(name, resolved, project string) error {
	project = cmp.Or(project, "/")
	subject := name
	if resolved != name {
		subject += ", which leads to " + resolved + ","
	}

	switch {
	case hostpaths.IsSystem(name, project), hostpaths.IsSystem(resolved, project):
		return fmt.Errorf("%s belongs to the operating system", subject)
	case inplace.Within(resolved, resolveMount(r.cfg.DataDir)):
		return fmt.Errorf("%s is in skein's data directory", subject)
	case !utf8.ValidString(resolved):
		return fmt.Errorf("%s leads to a path that is not UTF-8", name)
	}
	return nil
}

// keep leaves a file in place if it is below root, which is a name of the entry's path.
func (e *entry) keep(name, root string) {
	if relative, ok := below(path.Clean(name), root); ok {
		e.Keep = append(e.Keep, []byte(relative))
	}
}

// chooseWork sets Work and Disk. The work directory is as close to the path as the existing directories
// allow, so that a rename reaches the path.
func (e *entry) chooseWork() error {
	mounts, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) { return !inplace.Within(e.Path, m.Mountpoint), false })
	if err != nil {
		return err
	}
	e.Disk = "/"
	for _, m := range mounts {
		if len(m.Mountpoint) > len(e.Disk) {
			e.Disk = m.Mountpoint
		}
	}

	var own, parent unix.Stat_t
	exists := unix.Lstat(e.Path, &own) == nil
	base := path.Dir(e.Path)
	for {
		err := unix.Lstat(base, &parent)
		if err == nil && parent.Mode&unix.S_IFMT != unix.S_IFDIR {
			err = unix.ENOTDIR
		}
		if err == nil {
			break
		}
		if !errors.Is(err, unix.ENOENT) {
			return pathError("open", base, err)
		}
		base = path.Dir(base)
	}

	isDir := exists && own.Mode&unix.S_IFMT == unix.S_IFDIR
	isSubvolume := isDir && own.Dev != parent.Dev
	if e.Disk == e.Path || isSubvolume {
		if e.File || !isDir {
			return fmt.Errorf("%s cannot be replaced, because a file system is mounted there", e.Name)
		}
		base = e.Path
	}
	e.Work = path.Join(base, workPrefix+strings.ToLower(rand.Text()[:12]))
	return nil
}

// lacksDisk reports whether a path would be restored to the file system on which its own was mounted, or
// to the root disk instead of its own.
func (e *entry) lacksDisk(mountPoint string) bool {
	if mountPoint == "" || mountPoint == e.Disk {
		return false
	}
	return inplace.Within(mountPoint, e.Disk)
}
