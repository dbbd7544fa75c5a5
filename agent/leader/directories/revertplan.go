package directories

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// obstacle returns why the records forbid the revert of a member, or "".
func (p *project) obstacle(m directory.Member) string {
	switch {
	case m.Problem != "":
		return m.Problem
	case m.Shared:
		return "another project wrote to it"
	case directory.IsHostPath(m.Name):
		return p.hostObstacle(m)
	}

	pv := volumeOf(p.rows, p.namespace, m.Name)
	switch {
	case pv == nil || pv.Name != m.Volume:
		return "it was restored or recreated after the snapshot"
	case !isDirectory(pv):
		return "it was converted into a mirrored volume after the snapshot"
	case storage.VolumeNode(pv) != m.Node:
		return "it has moved away from node " + m.Node + ", which has the snapshot"
	}
	return ""
}

func (p *project) hostObstacle(m directory.Member) string {
	if p.excludes(m.Name) {
		return "the Compose file excludes it from backups"
	}
	if p.placed == nil {
		return ""
	}

	if v, converted := p.placed.Status.VolumeOf(m.Name); converted {
		return "it was converted into persistentvolumeclaim/" + v.Claim + " after the snapshot"
	}
	if p.placed.Spec.Node != m.Node {
		return "the project has moved away from node " + m.Node + ", which has the snapshot"
	}

	grants := func(granted inplace.Path) bool { return !granted.ReadOnly && inplace.Within(m.Name, granted.Path) }
	if !slices.ContainsFunc(p.placed.Spec.Paths, grants) {
		return "the project may no longer write to it"
	}
	return ""
}

// Obstacles returns why the records forbid the revert of some directories to a snapshot, by their names.
func (c *Controller) Obstacles(namespace, id string, names []string) (map[string]string, error) {
	p, err := readProject(c.term.Store, namespace)
	if err != nil {
		return nil, err
	}

	snapshot := object.DirectorySnapshot(c.term.Store, namespace, id)
	obstacles := map[string]string{}
	for _, name := range names {
		if problem := p.whyNotRevertible(snapshot, name); problem != "" {
			obstacles[name] = problem
		}
	}
	return obstacles, nil
}

// PlanRevert compares directories with a snapshot. The result has an entry for each name and node. Those
// with a Problem cannot be reverted.
func (c *Controller) PlanRevert(ctx context.Context, namespace, id string, names []string) (changes []*skeinv1.DirectoryChanges, _ error) {
	p, err := readProject(c.term.Store, namespace)
	if err != nil {
		return nil, err
	}
	snapshot := object.DirectorySnapshot(c.term.Store, namespace, id)

	var members []directory.Member
	labels := map[string]string{}
	for _, name := range names {
		labels[name] = p.members([]string{name})[0].Label
		problem := p.whyNotRevertible(snapshot, name)
		if problem != "" {
			changes = append(changes, &skeinv1.DirectoryChanges{Name: name, Problem: problem})
			continue
		}
		members = append(members, snapshot.Named(name)...)
	}

	sets, err := p.completeSets(members)
	if err != nil {
		return nil, err
	}
	for _, node := range slices.Sorted(maps.Keys(sets)) {
		plan, err := c.api.Node(node).PlanRevert(ctx, &skeinv1.DirectoryRevertRequest{Set: sets[node], Snapshot: id})
		if err != nil {
			return nil, refuse(`"skein status" shows the state of the node`, "cannot compare the directories with their snapshot: %v", err)
		}
		changes = append(changes, plan.GetDirectories()...)
	}

	for _, d := range changes {
		d.Label = labels[d.GetName()]
	}
	slices.SortStableFunc(changes, func(a, b *skeinv1.DirectoryChanges) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return changes, nil
}

// whyNotRevertible returns "" if the records allow the revert of a directory. snapshot may be nil.
func (p *project) whyNotRevertible(snapshot *directory.Snapshot, name string) string {
	members := snapshot.Named(name)
	switch {
	case snapshot == nil:
		return "its snapshot has expired or was deleted"
	case len(members) == 0:
		return "the snapshot does not include it"
	}

	for _, m := range members {
		if problem := p.obstacle(m); problem != "" {
			return problem
		}
	}
	return ""
}
