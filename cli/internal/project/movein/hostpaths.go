package movein

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// readHostPaths adds the state of the candidates' paths to in, and the paths that containers can write to.
func (h *host) readHostPaths(ctx context.Context, in *plan.Input) error {
	stored, err := live.Placements(ctx, h.cluster, "")
	if err != nil {
		return err
	}
	for _, p := range stored {
		if p.Spec.Node == h.Node {
			in.Writable = append(in.Writable, writablePaths(&p.Placement)...)
		}
	}

	var names []string
	for _, c := range in.Candidates {
		names = append(names, c.Directory)
		for _, container := range c.Containers {
			for _, m := range container.Mounts {
				if m.Type == mount.TypeBind {
					names = append(names, m.Source)
				}
			}
		}
		if c.Manifest == nil || c.Manifest.Placement == nil {
			continue
		}

		in.Writable = append(in.Writable, writablePaths(c.Manifest.Placement)...)
		for _, p := range c.Manifest.Placement.Spec.Paths {
			if !p.Device { // the node follows any link to one
				names = append(names, p.Path)
			}
		}
	}

	names = append(names, in.Writable...)
	in.HostPaths = map[string]plan.HostPath{}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		in.HostPaths[name] = examine(name)
	}
	return nil
}

// writablePaths returns the paths in which a project's containers may have created links.
func writablePaths(p *inplace.Placement) []string {
	paths := slices.Clone(p.Status.Returned)
	for _, entry := range p.Spec.Paths {
		if !entry.ReadOnly && !entry.Device {
			paths = append(paths, entry.Path)
		}
	}
	return paths
}

// examine returns the state of a path. It ignores other errors than a missing file, which the start reports.
func examine(name string) plan.HostPath {
	resolved, err := filepath.EvalSymlinks(name)
	out := plan.HostPath{Real: resolved, Missing: errors.Is(err, fs.ErrNotExist)}

	for element := filepath.Clean(name); element != filepath.Dir(element); element = filepath.Dir(element) {
		if _, err := os.Readlink(element); err != nil {
			continue
		}
		dir, dirErr := filepath.EvalSymlinks(filepath.Dir(element))
		target, targetErr := filepath.EvalSymlinks(element)
		if dirErr == nil && targetErr == nil {
			out.Links = append(out.Links, plan.Link{Path: filepath.Join(dir, filepath.Base(element)), Target: target})
		}
	}
	return out
}
