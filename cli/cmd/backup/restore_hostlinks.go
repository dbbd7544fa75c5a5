package backup

import (
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// addLinks adds the symbolic links through which the projects in scope reach their paths. That includes
// the paths whose files the backup lacks, because they may be on a disk that has survived.
func (h *hostRestore) addLinks() {
	contents := &h.backup.Contents
	for _, p := range contents.Paths() {
		h.addLinksOf(p.Node, p.Uses)
	}
	for _, p := range slices.Concat(contents.MissingPaths, contents.OmittedPaths) {
		h.addLinksOf(p.Node, p.Uses)
	}
}

func (h *hostRestore) addLinksOf(node string, uses []clusterbackup.PathUse) {
	for _, use := range uses {
		if !h.inScope([]clusterbackup.PathUse{use}) {
			continue
		}

		for _, link := range use.Links {
			isSame := func(p *hostPath) bool {
				return p.link != nil && p.Node == node && p.Path == link.Path && p.link.Rest == link.Rest
			}
			if slices.ContainsFunc(h.paths, isSame) {
				continue
			}
			saved := &clusterbackup.SavedPath{Node: node, Path: link.Path, Parents: link.Parents, Uses: []clusterbackup.PathUse{use}}
			h.paths = append(h.paths, &hostPath{SavedPath: saved, link: &link, call: h.callFor(node)})
		}
	}
}

// addInnerPaths adds the paths that projects use inside the saved directories. If such a directory is kept,
// they may still be missing.
func (h *hostRestore) addInnerPaths() {
	for _, outer := range slices.Clone(h.paths) {
		byName := map[string]*hostPath{}
		for _, use := range outer.Uses {
			name := use.Resolved()
			if !strings.HasPrefix(name, outer.Path+"/") || !h.inScope([]clusterbackup.PathUse{use}) {
				continue
			}

			if byName[name] == nil {
				saved := &clusterbackup.SavedPath{Node: outer.Node, Path: name, MountPoint: outer.MountPoint, Exclude: outer.Exclude, Skipped: outer.Skipped}
				byName[name] = &hostPath{SavedPath: saved, part: outer.part, outer: outer, call: outer.call}
				h.paths = append(h.paths, byName[name])
			}
			byName[name].Uses = append(byName[name].Uses, use)
		}
	}
}

// addForeignPaths adds the paths of other projects that are below the paths in scope.
func (h *hostRestore) addForeignPaths() {
	own := slices.Clone(h.paths)
	for _, part := range h.backup.Contents.Of(clusterbackup.HostPath) {
		isAbove := func(p *hostPath) bool { return p.hasOwnPart() && part.Path.IsBelow(p.SavedPath) }
		if !h.inScope(part.Path.Uses) && slices.ContainsFunc(own, isAbove) {
			h.paths = append(h.paths, &hostPath{SavedPath: part.Path, part: part, foreign: true, call: h.callFor(part.Path.Node)})
		}
	}
}

// isCovered reports whether an inner path needs no action of its own. The paths above it must have theirs.
func (h *hostRestore) isCovered(p *hostPath) bool {
	if p.outer == nil {
		return false
	}
	if p.outer.action != pathKeep || p.state.GetHasFiles() {
		return true
	}

	return slices.ContainsFunc(h.paths, func(other *hostPath) bool {
		return other != p && other.outer == p.outer && other.isWritten() && inplace.Within(p.Path, other.Path)
	})
}
