package dirsnapshot

import (
	"context"
	"errors"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/dirsnapshot/rewrite"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// maxNames limits each list of names in a plan.
const maxNames = 10

// PlanRevert compares directories with a snapshot.
func (s *Service) PlanRevert(ctx context.Context, req *skeinv1.DirectoryRevertRequest) (*skeinv1.PlanDirectoryRevertResponse, error) {
	leave, err := s.enter(ctx, req.GetSet().GetNamespace())
	if err != nil {
		return nil, err
	}
	defer leave()

	req = &skeinv1.DirectoryRevertRequest{Set: req.GetSet(), Snapshot: req.GetSnapshot()}
	dirs, err := s.locateForRevert(req)
	if err != nil {
		return nil, err
	}
	revertible := slices.DeleteFunc(slices.Clone(dirs), func(d *directory) bool { return s.obstacleOf(req, d) != nil })

	res := &skeinv1.PlanDirectoryRevertResponse{}
	for _, d := range dirs {
		changes, err := s.planOne(ctx, req, d, revertible)
		if o, ok := errors.AsType[*obstacle](err); ok {
			changes = &skeinv1.DirectoryChanges{Problem: o.problem, Shared: o.isShared}
		} else if err != nil {
			return nil, err
		}
		changes.Name = d.Name
		res.Directories = append(res.Directories, changes)
	}
	return res, nil
}

func (s *Service) planOne(ctx context.Context, req *skeinv1.DirectoryRevertRequest, d *directory, revertible []*directory) (*skeinv1.DirectoryChanges, error) {
	if o := s.obstacleOf(req, d); o != nil {
		return nil, o
	}

	alone := *d
	alone.same = nil
	x := s.newSession(ctx, req, []*directory{&alone})
	defer x.close()
	if err := x.compareAll(); err != nil {
		return nil, err
	}

	p := x.parts[0]
	if _, err := p.statDisk(); err != nil {
		return nil, err
	}
	changes := describe(p.plan)
	for _, name := range slices.Concat(p.plan.Omitted, p.plan.Blocked) {
		isReverted := slices.ContainsFunc(revertible, func(other *directory) bool { return other.Path == d.Path+"/"+name })
		if !isReverted && path.Base(name) != rewrite.TempName {
			changes.Left = appendName(changes.Left, name)
		}
	}
	return changes, nil
}

func describe(plan *rewrite.Plan) *skeinv1.DirectoryChanges {
	isFile := func(f *replication.File) bool { return f != nil && f.Mode&unix.S_IFMT != unix.S_IFDIR }

	changes := &skeinv1.DirectoryChanges{Bytes: plan.ReplacedBytes()}
	for _, c := range plan.Changes {
		switch {
		case isFile(c.Old) && c.New == nil:
			changes.Deleted++
			changes.DeletedNames = appendName(changes.DeletedNames, c.Path)
		case isFile(c.Old):
			changes.Replaced++
			changes.ReplacedNames = appendName(changes.ReplacedNames, c.Path)
		case isFile(c.New):
			changes.Restored++
		}
	}
	return changes
}

func appendName(names []string, name string) []string {
	if len(names) >= maxNames {
		return names
	}
	return append(names, disk.QuotePath(name))
}
