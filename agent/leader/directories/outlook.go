package directories

import (
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// An Outlook states to which directories an undo could return after their next snapshot.
type Outlook struct {
	Saved    []string
	Problems map[string]string // why others cannot return, if that needs a report
}

// Outlook reads only the records, so it counts a directory that its node has yet to examine as saved.
func (c *Controller) Outlook(namespace string, names []string) (out Outlook, _ error) {
	if !c.Enabled() || len(names) == 0 {
		return out, nil
	}
	s, err := object.DirectoriesOf(c.term.Store, namespace)
	if err != nil {
		return out, err
	}
	p, err := readProject(c.term.Store, namespace)
	if err != nil {
		return out, err
	}
	sets, err := p.completeSets(p.members(names))
	if err != nil {
		return out, err
	}

	var foreign []string
	for _, set := range sets {
		foreign = append(foreign, set.GetForeign()...)
	}

	out.Problems = map[string]string{}
	for _, name := range names {
		isPath := directory.IsHostPath(name)
		unsaved := slices.IndexFunc(s.Unsaved, func(m directory.Member) bool { return m.Name == name && m.Node != "" })
		switch {
		case isPath && (hostpaths.IsSystem(name, p.directory()) || p.excludes(name)):
		case unsaved >= 0 && s.Unsaved[unsaved].Quiet:
		case unsaved >= 0:
			out.Problems[name] = s.Unsaved[unsaved].Problem
		case isPath && slices.ContainsFunc(foreign, func(other string) bool { return inplace.Within(name, other) }):
			out.Problems[name] = "another project writes to it"
		default:
			out.Saved = append(out.Saved, name)
		}
	}
	return out, nil
}
