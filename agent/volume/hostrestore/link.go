package hostrestore

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/runtime/volume"
)

// A Link is a symbolic link through which a project reaches a path.
type Link struct {
	Target string // absolute, or relative to the link's directory
	// Rest has the elements of the project's path that follow the link.
	Rest     string
	UID, GID uint32
}

// locateLink chooses the place of a link. If the link is above the project's path, this host may need the
// directory in its place, as with /home. The link is then created further down.
func (r *Restorer) locateLink(p Path, untrusted []string) (*entry, error) {
	link := *p.Link
	name := p.Name
	target := link.Target
	if !path.IsAbs(target) {
		target = path.Join(path.Dir(name), target)
	}

	// Nothing is written through the link, so its target may pass any other link.
	desired := resolveMount(path.Join(target, link.Rest))
	if resolveMount(path.Join(name, link.Rest)) == desired {
		return &entry{Name: name, Path: name, link: &link, linked: true}, nil
	}

	for link.Rest != "" && isOccupied(name) {
		var element string
		element, link.Rest, _ = strings.Cut(link.Rest, "/")
		name = path.Join(name, element)
		target = path.Join(target, element)
	}
	parent, err := volume.ResolveHost(path.Dir(name), untrusted)
	if err != nil {
		return nil, err
	}

	e := &entry{Name: name, Path: path.Join(parent, path.Base(name)), File: true, Phase: staging, link: &link}
	if e.Path == p.Name {
		e.Parents = p.Parents
	} else {
		link.Target = target
	}
	if err := r.checkPlace(name, e.Path, p.Project); err != nil {
		return nil, err
	}
	if err := r.checkPlace(name, desired, p.Project); err != nil {
		return nil, err
	}
	if inplace.Within(desired, e.Path) {
		return nil, fmt.Errorf("the symbolic link %s would hide its target %s", name, desired)
	}
	if err := e.chooseWork(); err != nil {
		return nil, fmt.Errorf("%w; it was a symbolic link to %s", err, target)
	}
	return e, nil
}

// isOccupied reports whether a link cannot take the place of a name without hiding anything.
func isOccupied(name string) bool {
	if hostpaths.IsSystem(name, "/") {
		return true
	}
	info, err := os.Lstat(name)
	if err != nil {
		return false
	}
	if !info.IsDir() {
		return info.Mode().Type() == os.ModeSymlink
	}

	entries, err := os.ReadDir(name)
	isMountPoint, _ := mountinfo.Mounted(name) // chooseWork checks again
	return err != nil || len(entries) > 0 || isMountPoint
}

// mergeLinks drops the links that are below another, because that one leads to their targets too. It
// returns an error if a link is in the place of restored files.
func (s *Session) mergeLinks() error {
	for _, e := range s.entries {
		isHiding := func(other *entry) bool {
			return other != e && other.link != nil && !other.linked && inplace.Within(e.Path, other.Path)
		}
		i := slices.IndexFunc(s.entries, isHiding)
		if i < 0 {
			continue
		}

		if e.link == nil {
			return fmt.Errorf("%s would be hidden by the symbolic link %s", e.Name, s.entries[i].Name)
		}
		e.linked = true
	}
	return nil
}

// stageLink creates the entry's link in the directory for its archive.
func (e *entry) stageLink(root dir) error {
	if err := unix.Symlinkat(e.link.Target, root.fd, stagedFile); err != nil {
		return pathError("create", e.Name, err)
	}
	return pathError("chown", e.Name, unix.Fchownat(root.fd, stagedFile, int(e.link.UID), int(e.link.GID), unix.AT_SYMLINK_NOFOLLOW))
}
