package directories

import (
	"path"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// usage describes how the workloads and the Pods of a namespace use its directories.
type usage struct {
	users []user
}

// A user is a workload or a Pod.
type user struct {
	pod      *corev1.Pod // nil for a workload
	replicas int         // of a Deployment
	mounted  []string    // host paths and claims of any kind
	written  []string    // directories, except those of the operating system
}

// needs reports whether the user mounts any of the directories, or a part of one.
func (u user) needs(names []string) bool {
	isInside := func(mounted string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return contains(name, mounted) })
	}
	return overlap(u.written, names) || slices.ContainsFunc(u.mounted, isInside)
}

// usage includes the Pods, because a StatefulSet's template lacks their claims.
func (t *Target) usage() (*usage, error) {
	rows := t.server.Cfg.Consensus.Store()
	objects, err := object.Workloads(rows, t.namespace)
	if err != nil {
		return nil, err
	}
	pods, err := t.server.Pods(t.namespace, "", nil)
	if err != nil {
		return nil, err
	}
	for _, pod := range slices.DeleteFunc(pods, core.PodFinished) {
		objects = append(objects, pod)
	}

	projectDirectory := "/"
	if t.placed != nil {
		projectDirectory = t.placed.Spec.Directory
	}
	isSystem := func(name string) bool {
		return directory.IsHostPath(name) && hostpaths.IsSystem(name, projectDirectory)
	}

	u := &usage{}
	for _, obj := range objects {
		next := user{written: slices.DeleteFunc(directories.Writable(rows, t.namespace, obj), isSystem)}
		switch obj := obj.(type) {
		case *corev1.Pod:
			next.pod = obj
		case *appsv1.Deployment:
			next.replicas = int(kind.Deref(obj.Spec.Replicas))
		}

		mounts := object.MountsOf(rows, obj)
		for name := range mounts.HostPaths {
			next.mounted = append(next.mounted, path.Clean(name))
		}
		for name := range mounts.Claims {
			next.mounted = append(next.mounted, name)
		}
		u.users = append(u.users, next)
	}
	return u, nil
}

func (u *usage) mounts(name string) bool {
	return slices.ContainsFunc(u.users, func(other user) bool { return slices.Contains(other.mounted, name) })
}

func (u *usage) writes(name string) bool {
	return slices.ContainsFunc(u.users, func(other user) bool { return slices.Contains(other.written, name) })
}

// writtenPaths returns the host paths that the namespace writes to.
func (u *usage) writtenPaths() (paths []string) {
	for _, other := range u.users {
		paths = append(paths, other.written...)
	}
	return sorted(slices.DeleteFunc(paths, isClaim))
}

// group returns a directory and all others that its writers write to, directly or through further writers.
func (u *usage) group(name string) []string {
	names := []string{name}
	for {
		before := len(names)
		for _, other := range u.users {
			if overlap(other.written, names) {
				names = sorted(append(names, other.written...))
			}
		}
		if len(names) == before {
			return names
		}
	}
}

// beside returns what else the writers of some directories mount.
func (u *usage) beside(names []string) (mounted []string) {
	for _, other := range u.users {
		if overlap(other.written, names) {
			mounted = append(mounted, other.mounted...)
		}
	}
	return sorted(slices.DeleteFunc(mounted, func(name string) bool { return slices.Contains(names, name) }))
}

// pods returns the Pods that need any of the directories.
func (u *usage) pods(names []string) (pods []*corev1.Pod) {
	for _, other := range u.users {
		if other.pod != nil && other.needs(names) {
			pods = append(pods, other.pod)
		}
	}
	return pods
}

// replicas returns the desired number of Pods of the Deployments that need any of the directories.
func (u *usage) replicas(names []string) (total int) {
	for _, other := range u.users {
		if other.needs(names) {
			total += other.replicas
		}
	}
	return total
}

// PathsBeside returns the host paths to which the users of some claims write.
func (t *Target) PathsBeside(claims []string) (paths []string, _ error) {
	u, err := t.usage()
	if err != nil {
		return nil, err
	}
	for _, other := range u.users {
		if overlap(other.mounted, claims) {
			paths = append(paths, other.written...)
		}
	}
	return sorted(slices.DeleteFunc(paths, isClaim)), nil
}

// overlap reports whether two lists have some data in common.
func overlap(some, others []string) bool {
	return slices.ContainsFunc(some, func(a string) bool {
		return slices.ContainsFunc(others, func(b string) bool { return contains(a, b) || contains(b, a) })
	})
}

// contains reports whether inner is outer, or is a host path below it.
func contains(outer, inner string) bool {
	return inner == outer || directory.IsHostPath(inner) && inplace.Within(inner, outer)
}

func isClaim(name string) bool { return !directory.IsHostPath(name) }

func sorted(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}
