package dirsnapshot

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/skein-dev/skein/agent/node/datause"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// A hold keeps containers from mounting a directory.
type hold struct {
	Name   string   `json:"name"`
	Path   string   `json:"path,omitempty"` // of a host path, without symbolic links
	Volume string   `json:"volume,omitempty"`
	Left   []rawStr `json:"left,omitempty"` // as in place
}

func holdOf(d *directory) hold {
	if d.Volume != "" {
		return hold{Name: d.Name, Volume: d.Volume}
	}
	return hold{Name: d.Name, Path: d.Path, Left: d.Left}
}

// overlaps reports whether a volume or a host path shares files with the directory. Only agents that monitor or
// manage a node mount its system directories, so those do not count.
func (h hold) overlaps(id string) bool {
	if h.Volume != "" || !filepath.IsAbs(id) {
		return id == h.Volume
	}

	isAbove := inplace.Within(h.Path, id) || inplace.Within(h.Name, id)
	return h.contains(id) || isAbove && !hostpaths.IsSystem(id, id)
}

func (h hold) contains(path string) bool {
	return inplace.Within(path, h.Path) || inplace.Within(path, h.Name)
}

// changes is like overlaps, but does not count the paths that the revert leaves.
func (h hold) changes(id string) bool {
	isLeft := func(left rawStr) bool {
		return inplace.Within(id, h.Path+"/"+string(left)) || inplace.Within(id, h.Name+"/"+string(left))
	}
	return h.overlaps(id) && !slices.ContainsFunc(h.Left, isLeft)
}

// conflict returns the hold that a use must wait for, or nil. The revert's own project stays stopped as a whole.
func (r *revert) conflict(use datause.Use) *hold {
	for _, h := range r.Holds {
		if h.changes(use.ID) || use.Namespace == r.Namespace && h.overlaps(use.ID) {
			return &h
		}
	}
	return nil
}

// resolved returns the uses without symbolic links.
func (s *Service) resolved(uses []datause.Use) ([]datause.Use, error) {
	host, err := s.readHost()
	if err != nil {
		return nil, err
	}

	uses = slices.Clone(uses)
	for i, use := range uses {
		if !filepath.IsAbs(use.ID) {
			continue
		}
		if path, err := host.Resolve(use.ID); err == nil { // otherwise it cannot be mounted at present
			uses[i].ID = path
		}
	}
	return uses, nil
}

// CheckUses returns an error if a Pod would mount a directory that is being reverted.
func (s *Service) CheckUses(uses []datause.Use) error {
	reverts := s.records.read().Reverts
	if len(reverts) == 0 || len(uses) == 0 {
		return nil
	}
	uses, err := s.resolved(uses)
	if err != nil {
		return err
	}

	for _, r := range reverts {
		for _, use := range uses {
			if h := r.conflict(use); h != nil {
				return fmt.Errorf("%s is being reverted to a snapshot", h.Name)
			}
		}
	}
	return nil
}

// users returns the Pods, as NAMESPACE/NAME, that keep a revert from writing.
func (s *Service) users(ctx context.Context, r *revert) (pods []string, _ error) {
	uses, err := s.cfg.Node().DataUses(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the containers: %w", err)
	}
	if uses, err = s.resolved(uses); err != nil {
		return nil, err
	}

	for _, use := range uses {
		counts := use.Writes || use.Namespace == r.Namespace
		switch {
		case use.Namespace == "": // the node is already stopping it
			pods = append(pods, r.Namespace+"/"+use.Pod)
		case counts && r.conflict(use) != nil:
			pods = append(pods, use.Namespace+"/"+use.Pod)
		}
	}
	slices.Sort(pods)
	return slices.Compact(pods), nil
}

// WatchReverts implements freeze.Guard.
func (s *Service) WatchReverts(ids []string) (check func() error) {
	before := s.records.read()
	return func() error {
		now := s.records.read()
		var holds []hold
		for _, r := range slices.Concat(before.Reverts, now.Reverts) {
			if r.isWriting() {
				holds = append(holds, r.Holds...)
			}
		}
		for _, e := range now.Ended {
			if len(e.Holds) > 0 && before.ended(e.Request) == nil {
				holds = append(holds, e.Holds...)
			}
		}

		for _, h := range holds {
			if slices.ContainsFunc(ids, h.changes) {
				return fmt.Errorf("%s is being reverted to a snapshot", h.Name)
			}
		}
		return nil
	}
}
