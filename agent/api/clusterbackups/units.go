package clusterbackups

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A unit is data that a backup reads at one instant.
type unit struct {
	projects []string // sorted
	claims   []*corev1.PersistentVolumeClaim
	paths    []*skeinv1.PlannedHostPath
}

// A partition divides keys into sets.
type partition map[any]any

// find returns the key that represents the set of a key.
func (p partition) find(key any) any {
	for p[key] != nil {
		key = p[key]
	}
	return key
}

func (p partition) join(keys ...any) {
	for _, key := range keys {
		if a, b := p.find(key), p.find(keys[0]); a != b {
			p[a] = b
		}
	}
}

// unitList collects units in the order of their first use.
type unitList struct {
	sets  partition
	units []*unit
	bySet map[any]*unit
}

func (l *unitList) of(key any) *unit {
	set := l.sets.find(key)
	if l.bySet[set] == nil {
		l.bySet[set] = &unit{}
		l.units = append(l.units, l.bySet[set])
	}
	return l.bySet[set]
}

// ownersOf returns the projects that write to a path. If there are none, it returns one that reads it.
func ownersOf(p *skeinv1.PlannedHostPath) (names []any) {
	uses := p.GetPath().GetUses()
	for _, use := range uses {
		if !use.GetReadOnly() {
			names = append(names, use.GetNamespace())
		}
	}
	if len(names) == 0 && len(uses) > 0 {
		names = append(names, uses[0].GetNamespace())
	}
	return names
}

// unitsOf returns a unit for each project. Projects that write to the same path share one.
func unitsOf(projects map[string]*project, claims []*corev1.PersistentVolumeClaim, paths []*skeinv1.PlannedHostPath) []*unit {
	l := &unitList{sets: partition{}, bySet: map[any]*unit{}}
	for _, p := range paths {
		l.sets.join(append(ownersOf(p), p)...)
	}

	for _, name := range slices.Sorted(maps.Keys(projects)) {
		u := l.of(name)
		u.projects = append(u.projects, name)
	}
	for _, claim := range claims {
		if projects[claim.Namespace] != nil {
			u := l.of(claim.Namespace)
			u.claims = append(u.claims, claim)
		}
	}
	for _, p := range paths {
		u := l.of(p)
		u.paths = append(u.paths, p)
	}
	return slices.DeleteFunc(l.units, func(u *unit) bool { return len(u.claims)+len(u.paths) == 0 })
}

// groups divides a unit into its consistency groups: the claims and paths that a Pod writes to together.
func (u *unit) groups(projects map[string]*project) []*unit {
	l := &unitList{sets: partition{}, bySet: map[any]*unit{}}
	for _, name := range u.projects {
		for _, spec := range projects[name].templates {
			l.sets.join(u.dataOf(name, spec)...)
		}
	}

	for _, claim := range u.claims {
		g := l.of(claim)
		g.claims = append(g.claims, claim)
	}
	for _, p := range u.paths {
		g := l.of(p)
		g.paths = append(g.paths, p)
	}
	for _, g := range l.units {
		g.projects = u.projects
	}
	return l.units
}

// dataOf returns the claims that a Pod template mounts, and the paths that it writes to.
func (u *unit) dataOf(namespace string, spec *corev1.PodSpec) (data []any) {
	for _, v := range spec.Volumes {
		for _, claim := range u.claims {
			isMounted := v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim.Name
			if isMounted && claim.Namespace == namespace {
				data = append(data, claim)
			}
		}
		if v.HostPath == nil || !isWritten(spec, v.Name) {
			continue
		}

		isSource := func(use *skeinv1.HostPathUse) bool {
			return use.GetNamespace() == namespace && inplace.Within(v.HostPath.Path, use.GetPath()) && !use.GetReadOnly()
		}
		for _, p := range u.paths {
			if slices.ContainsFunc(p.GetPath().GetUses(), isSource) {
				data = append(data, p)
			}
		}
	}
	return data
}

// isWrittenPath reports whether a project writes to a path.
func isWrittenPath(p *skeinv1.PlannedHostPath) bool {
	return slices.ContainsFunc(p.GetPath().GetUses(), func(use *skeinv1.HostPathUse) bool { return !use.GetReadOnly() })
}

// changes reports whether Pods can change the data of a unit.
func (u *unit) changes() bool {
	return len(u.claims) > 0 || slices.ContainsFunc(u.paths, isWrittenPath)
}
