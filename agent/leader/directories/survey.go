package directories

import (
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Writable returns the sorted names of the host paths and directory volumes that workloads write to.
func Writable(rows *state.Store, namespace string, workloads ...object.Object) (names []string) {
	mounts := object.MountsOf(rows, workloads...)
	for _, name := range mounts.WritableHostPaths() {
		names = append(names, path.Clean(name))
	}
	for _, claim := range mounts.WritableClaims() {
		if pv := volumeOf(rows, namespace, claim); isDirectory(pv) {
			names = append(names, claim)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// isDirectory reports whether a volume is a directory that the cluster manages. pv may be nil.
func isDirectory(pv *corev1.PersistentVolume) bool {
	return pv != nil && storage.IsManaged(pv) && !storage.OwnershipOf(pv).Mirrored
}

// get returns a decoded object, or nil. The controller of its kind reports an object that cannot be decoded.
func get[T any](rows *state.Store, key state.Key) *T {
	row, exists := rows.Get(key)
	if !exists {
		return nil
	}
	obj, _ := object.DecodeAny(row)
	typed, _ := any(obj).(*T)
	return typed
}

// volumeOf returns the volume of a claim, or nil.
func volumeOf(rows *state.Store, namespace, name string) *corev1.PersistentVolume {
	claim := get[corev1.PersistentVolumeClaim](rows, state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	if claim == nil {
		return nil
	}
	return get[corev1.PersistentVolume](rows, state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
}

// A project has the objects of a namespace that determine its directories.
type project struct {
	rows        *state.Store
	namespace   string
	annotations map[string]string
	placed      *placement.ProjectPlacement // may be nil
	workloads   []object.Object
}

func readProject(rows *state.Store, namespace string) (p *project, err error) {
	p = &project{rows: rows, namespace: namespace}
	if ns := get[corev1.Namespace](rows, state.Key{Kind: object.KindNamespace, Name: namespace}); ns != nil {
		p.annotations = ns.Annotations
	}

	p.placed, err = object.PlacementOf(rows, namespace)
	if err != nil {
		return nil, err
	}
	p.workloads, err = object.Workloads(rows, namespace)
	return p, err
}

func (p *project) directory() string {
	if p.placed == nil {
		return "/"
	}
	return p.placed.Spec.Directory
}

func (p *project) pods() (pods []*corev1.Pod) {
	for _, row := range p.rows.List(object.KindPod, p.namespace, "") {
		if pod := get[corev1.Pod](p.rows, row.Key); pod != nil {
			pods = append(pods, pod)
		}
	}
	return pods
}

// nodesOf returns the nodes that have a host path.
func (p *project) nodesOf(name string) (nodes []string) {
	var pods []*corev1.Pod
	if p.placed == nil {
		pods = p.pods()
	}

	specs := []*corev1.PodSpec{}
	for _, w := range p.workloads {
		template, _ := object.PodTemplateOf(w)
		mounts := func(v corev1.Volume) bool { return v.HostPath != nil && path.Clean(v.HostPath.Path) == name }
		if slices.ContainsFunc(template.Spec.Volumes, mounts) {
			specs = append(specs, template.Spec)
		}
	}
	if len(specs) == 0 { // its service is down
		specs = append(specs, &corev1.PodSpec{})
	}

	for _, spec := range specs {
		nodes = append(nodes, object.NodesOfHostPath(p.rows, p.placed, spec, pods, name)...)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// members returns where directories are at present. Those with a Problem cannot be saved.
func (p *project) members(names []string) (members []directory.Member) {
	for _, name := range names {
		if directory.IsHostPath(name) {
			members = append(members, p.hostMembers(name)...)
		} else {
			members = append(members, p.claimMember(name))
		}
	}
	return members
}

func (p *project) hostMembers(name string) (members []directory.Member) {
	m := directory.Member{Name: name, Label: name}
	if dir := p.directory(); dir != "/" && inplace.Within(name, dir) {
		m.Label = "." + strings.TrimPrefix(name, dir)
	}

	nodes := p.nodesOf(name)
	switch {
	case hostpaths.IsSystem(name, p.directory()):
		m.Problem = "it belongs to the operating system"
	case p.excludes(name):
		m.Problem = "the Compose file excludes it from backups"
	case len(nodes) == 0:
		m.Problem = "no Pod shows which node has it"
	}
	if m.Problem != "" {
		m.Quiet = true
		return []directory.Member{m}
	}

	for _, node := range nodes {
		m.Node = node
		members = append(members, m)
	}
	return members
}

func (p *project) excludes(name string) bool {
	choice := hostpaths.BackupChoice(p.annotations, name)
	return choice != nil && !*choice
}

func (p *project) claimMember(name string) directory.Member {
	m := directory.Member{Name: name, Label: "persistentvolumeclaim/" + name}
	pv := volumeOf(p.rows, p.namespace, name)
	if !isDirectory(pv) || storage.OwnershipOf(pv).New {
		m.Problem = "it had no data in a directory"
		m.Quiet = true
		return m
	}

	m.Node = storage.VolumeNode(pv)
	m.Volume = pv.Name
	return m
}

// leave returns the value of DirectorySet.Leave.
func (p *project) leave() (paths []string) {
	for name, writable := range object.MountsOf(nil, p.workloads...).HostPaths {
		name = path.Clean(name)
		isOnlyRead := !writable && !p.writesThroughParent(name)
		if isOnlyRead || p.excludes(name) {
			paths = append(paths, name)
		}
	}
	if p.placed != nil {
		for _, name := range slices.Concat(hostpaths.UsualSources(), hostpaths.Sources(p.annotations)) {
			paths = append(paths, p.placed.Spec.Resolve(name))
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// writesThroughParent reports whether a workload can write to a host path that it does not mount itself. An
// application may write to ./data, while a web server reads ./data/uploads.
func (p *project) writesThroughParent(name string) bool {
	return slices.ContainsFunc(p.workloads, func(w object.Object) bool {
		hasParent := false
		for mounted, writable := range object.MountsOf(nil, w).HostPaths {
			mounted = path.Clean(mounted)
			if mounted == name {
				return false
			}
			if writable && inplace.Within(name, mounted) {
				hasParent = true
			}
		}
		return hasParent
	})
}

// written returns the host paths that the project writes to, or will once it is up again.
func (p *project) written() (paths []string) {
	paths = object.MountsOf(nil, p.workloads...).WritableHostPaths()
	if p.placed == nil || len(p.workloads) > 0 {
		return paths
	}

	for _, granted := range p.placed.Spec.Paths {
		if !granted.ReadOnly {
			paths = append(paths, granted.Path)
		}
	}
	return paths
}

// sets divides the members without a Problem among their nodes.
func (p *project) sets(members []directory.Member) map[string]*skeinv1.DirectorySet {
	sets := map[string]*skeinv1.DirectorySet{}
	for _, m := range members {
		if m.Problem != "" {
			continue
		}
		if sets[m.Node] == nil {
			sets[m.Node] = &skeinv1.DirectorySet{Namespace: p.namespace, ProjectDirectory: p.directory(), Leave: p.leave()}
		}

		d := &skeinv1.Directory{Name: m.Name}
		if pv := get[corev1.PersistentVolume](p.rows, state.Key{Kind: object.KindPersistentVolume, Name: m.Volume}); pv != nil {
			d.Volume = pv.Spec.CSI.VolumeHandle
			d.Generation = storage.OwnershipOf(pv).Generation
		}
		sets[m.Node].Directories = append(sets[m.Node].Directories, d)
	}
	return sets
}

// completeSets is like sets, but also reads all other namespaces for DirectorySet.Foreign.
func (p *project) completeSets(members []directory.Member) (map[string]*skeinv1.DirectorySet, error) {
	sets := p.sets(members)
	if !slices.ContainsFunc(members, func(m directory.Member) bool { return directory.IsHostPath(m.Name) }) {
		return sets, nil
	}

	for _, row := range p.rows.List(object.KindNamespace, "", "") {
		if row.Key.Name == p.namespace {
			continue
		}
		other, err := readProject(p.rows, row.Key.Name)
		if err != nil {
			return nil, err
		}
		other.addAsForeign(sets)
		other.addAsLeft(sets)
	}
	return sets, nil
}

// addAsForeign adds the paths that p writes to to the sets of another namespace. Only agents that monitor or
// manage a node mount its system directories, so those do not count.
func (p *project) addAsForeign(sets map[string]*skeinv1.DirectorySet) {
	for _, name := range p.written() {
		name = path.Clean(name)
		if hostpaths.IsSystem(name, p.directory()) {
			continue
		}

		nodes := p.nodesOf(name)
		if len(nodes) == 0 { // it may start on any
			nodes = slices.Collect(maps.Keys(sets))
		}
		for _, node := range nodes {
			if set := sets[node]; set != nil {
				set.Foreign = append(set.Foreign, name)
			}
		}
	}
}

// addAsLeft adds the source files of p, and the read-only mounts in its own directory, to the sets of another
// namespace. That may mount a directory above p's, as a file manager does.
func (p *project) addAsLeft(sets map[string]*skeinv1.DirectorySet) {
	if p.placed == nil || sets[p.placed.Spec.Node] == nil {
		return
	}

	set := sets[p.placed.Spec.Node]
	for _, name := range p.leave() {
		isOwn := inplace.Within(name, p.directory()) && !inplace.Within(set.GetProjectDirectory(), p.directory())
		if isOwn {
			set.Leave = append(set.Leave, name)
		}
	}
}

// sharesPodWithMirror reports whether a workload writes to a directory, and also mounts a mirrored volume.
func (p *project) sharesPodWithMirror(name string) bool {
	return slices.ContainsFunc(p.workloads, func(w object.Object) bool {
		if !slices.Contains(Writable(p.rows, p.namespace, w), name) {
			return false
		}
		for claim := range object.MountsOf(p.rows, w).Claims {
			if pv := volumeOf(p.rows, p.namespace, claim); pv != nil && storage.OwnershipOf(pv).Mirrored {
				return true
			}
		}
		return false
	})
}

// withResults completes the members on a node with its results.
func withResults(members []directory.Member, node string, results []*skeinv1.DirectoryResult) {
	for _, r := range results {
		for i := range members {
			if m := &members[i]; m.Node == node && m.Name == r.GetName() {
				m.Problem = r.GetProblem()
				m.Quiet = r.GetQuiet()
				m.Shared = r.GetShared()
				m.Bytes = r.GetBytes()
			}
		}
	}
}
