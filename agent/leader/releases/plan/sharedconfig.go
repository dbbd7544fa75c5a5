package plan

import (
	"slices"

	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

// alignSharers makes the services that share a changing Secret or ConfigMap begin together. The change
// restarts all of them, so one that began later would run its newer template with the earlier files.
//
// Only an undo needs this. An apply stores changed files under a new name if they are shared.
func (c *compiler) alignSharers() {
	sharers := c.sharers()

	// The steps are sorted by depth, so one pass finds all that depend on a sharer.
	afterSharer := map[string]bool{}
	needsSharer := func(e depgraph.Edge) bool { return afterSharer[e.On] }
	for i := range c.run.Steps {
		s := &c.run.Steps[i]
		afterSharer[s.Service] = slices.Contains(sharers, s) || slices.ContainsFunc(s.Needs, needsSharer)
	}

	var needs []depgraph.Edge
	for _, s := range sharers {
		for _, e := range s.Needs {
			if !needsSharer(e) && !slices.Contains(needs, e) {
				needs = append(needs, e)
			}
		}
	}
	for _, s := range sharers {
		s.Needs = slices.Clone(needs)
	}
}

// sharers returns the steps that share configuration which changes in place. A service counts as a
// reader if its live or its desired workload is one.
func (c *compiler) sharers() (steps []*release.Step) {
	for _, change := range c.Writes {
		if !isConfig(change.Ref) || change.Action == manifest.Created {
			continue
		}

		desired := c.readersOf(change.Ref)
		readers := c.run.Select(func(s *release.Step) bool {
			live := c.Live.Find(s.Workload)
			readsNow := live != nil && slices.Contains(ConfigOf(live), change.Ref)
			return readsNow || slices.Contains(desired, s)
		})
		if len(readers) > 1 {
			steps = append(steps, readers...)
		}
	}
	return steps
}

// awaitsSharer reports whether a step of an undo writes the same configuration as one that has begun, but
// cannot be written yet.
func (p *planner) awaitsSharer(s *release.Step) bool {
	if !p.IsUndo() {
		return false
	}

	config := slices.DeleteFunc(slices.Clone(s.Writes), func(c release.Change) bool { return !isConfig(c.Ref) })
	return slices.ContainsFunc(p.In(release.StepPreparing), func(other *release.Step) bool {
		return overlaps(config, other.Writes) && !p.isPrepared(other)
	})
}
