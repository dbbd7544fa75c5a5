package clusterbackups

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/internal/backup/exclude"
	"github.com/skein-dev/skein/internal/project/hostpaths"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// projectFormat is the format from which nodes read host paths, and projects at one instant.
const projectFormat = 17

// maxSources limits the files from which one project is read.
const maxSources = 512

// readsProjects reports whether backups have host paths, and save each project at one instant.
func (s *Server) readsProjects() bool {
	return s.Projects.Local != nil && (s.Cfg.Format == nil || s.Cfg.Format() >= projectFormat)
}

// A project is a namespace that was created from a Compose file.
type project struct {
	namespace *corev1.Namespace
	placement *placement.ProjectPlacement // nil unless the project is in place
	templates []*corev1.PodSpec           // of its workloads
	pods      []*corev1.Pod
}

// projectsOf returns the Compose projects among objects, by name.
func projectsOf(scope objects) map[string]*project {
	projects := map[string]*project{}
	for _, ns := range all[*corev1.Namespace](scope) {
		if object.IsProject(ns) {
			projects[ns.Name] = &project{namespace: ns}
		}
	}

	for _, obj := range scope {
		p := projects[obj.GetNamespace()]
		if p == nil {
			continue
		}
		switch obj := obj.(type) {
		case *placement.ProjectPlacement:
			p.placement = obj
		case *corev1.Pod:
			p.pods = append(p.pods, obj)
		}
		if template, ok := object.PodTemplateOf(obj); ok && object.KindOf(obj).Manifest && isRestorable(obj) {
			p.templates = append(p.templates, template.Spec)
		}
	}
	return projects
}

// pathRequests holds the host paths that projects use, by node.
type pathRequests map[string][]*skeinv1.RequestedPath

// requestPaths adds the host paths of a project. It returns those whose node is unknown.
func (s *Server) requestPaths(requests pathRequests, p *project) (unplaced []string) {
	for _, spec := range p.templates {
		for _, v := range spec.Volumes {
			if v.HostPath == nil {
				continue
			}

			name := path.Clean(v.HostPath.Path)
			nodes := object.NodesOfHostPath(s.Cfg.Consensus.Store(), p.placement, spec, p.pods, name)
			if len(nodes) == 0 {
				unplaced = append(unplaced, name)
			}
			for _, node := range nodes {
				r := p.request(name, !isWritten(spec, v.Name))
				r.MustExist = slices.Contains(hostpaths.Required(p.namespace.Annotations), name)
				requests.add(node, r)
			}
		}
	}
	if p.placement == nil {
		return unplaced
	}

	node := p.placement.Spec.Node
	profiles := p.profilePaths()
	for _, idle := range slices.Concat(p.placement.Spec.Paths, profiles) { // the data of a service outlasts "down"
		_, converted := p.placement.Status.VolumeOf(idle.Path)
		if !converted && requests.find(node, p.namespace.Name, idle.Path) == nil {
			isDown := len(p.templates) == 0
			inProfile := slices.ContainsFunc(profiles, func(other inplace.Path) bool { return other.Path == idle.Path })
			r := p.request(idle.Path, idle.ReadOnly)
			r.Optional = !isDown && !inProfile // the user may delete the files of a mount that was removed
			requests.add(node, r)
		}
	}
	for _, name := range p.sources() {
		r := p.request(p.placement.Spec.Resolve(name), true)
		r.Use.Source = true
		r.Optional = !p.needsSource(name)
		requests.add(node, r)
	}
	return unplaced
}

// profilePaths returns the paths of the services with a profile, which may never have been applied. No
// administrator has granted such a path, so only those in the project's directory count.
func (p *project) profilePaths() (paths []inplace.Path) {
	dir := p.placement.Spec.Directory
	for _, name := range hostpaths.ProfilePaths(p.namespace.Annotations) {
		name = path.Clean(name)
		if dir != "/" && inplace.Within(name, dir) && len(paths) < maxSources {
			paths = append(paths, inplace.Path{Path: name, ReadOnly: true})
		}
	}
	return paths
}

// add merges the requests of one project for a path.
func (r pathRequests) add(node string, next *skeinv1.RequestedPath) {
	use := next.GetUse()
	old := r.find(node, use.GetNamespace(), use.GetPath())
	if old == nil {
		r[node] = append(r[node], next)
		return
	}
	old.Use.ReadOnly = old.GetUse().GetReadOnly() && use.GetReadOnly()
}

// find returns a request of the project that was added last, or nil.
func (r pathRequests) find(node, namespace, name string) *skeinv1.RequestedPath {
	for _, old := range slices.Backward(r[node]) {
		if old.GetUse().GetNamespace() != namespace {
			break
		}
		if old.GetUse().GetPath() == name {
			return old
		}
	}
	return nil
}

// sources returns the files from which a project in place may have been read.
func (p *project) sources() []string {
	names := slices.Concat(hostpaths.UsualSources(), hostpaths.Sources(p.namespace.Annotations))
	return names[:min(len(names), maxSources)]
}

// needsSource reports whether a backup is incomplete without a source file that an earlier one had. A
// Compose file that the last apply did not use may have been renamed.
func (p *project) needsSource(name string) bool {
	if name == ".env" || !slices.Contains(hostpaths.UsualSources(), name) {
		return true
	}
	applied := strings.Split(p.namespace.Annotations[object.AnnotationProject], ",")
	return slices.ContainsFunc(applied, func(file string) bool { return path.Base(strings.TrimSpace(file)) == name })
}

func (p *project) request(name string, readOnly bool) *skeinv1.RequestedPath {
	use := &skeinv1.HostPathUse{Namespace: p.namespace.Name, Path: name, Name: name, ReadOnly: readOnly}
	r := &skeinv1.RequestedPath{Use: use, Directory: "/", Chosen: hostpaths.BackupChoice(p.namespace.Annotations, name)}
	if p.placement == nil {
		return r
	}

	r.Directory = p.placement.Spec.Directory
	if inplace.Within(name, r.GetDirectory()) && r.GetDirectory() != "/" {
		use.Name = "." + strings.TrimPrefix(name, r.GetDirectory())
	}
	return r
}

// planPaths asks the nodes how to save their paths. The paths of a node that fails are missing.
func (s *Server) planPaths(ctx context.Context, requests pathRequests, patterns []string, measure bool) (*skeinv1.PlanPathsResponse, error) {
	out := &skeinv1.PlanPathsResponse{}
	for _, node := range slices.Sorted(maps.Keys(requests)) {
		plan, cause := s.planNode(ctx, node, &skeinv1.PlanPathsRequest{Paths: requests[node], Exclude: patterns, Measure: measure})
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if cause != nil {
			plan = &skeinv1.PlanPathsResponse{Missing: s.unplanned(ctx, node, requests[node], cause)}
		}

		out.Paths = append(out.Paths, plan.GetPaths()...)
		out.Missing = append(out.Missing, plan.GetMissing()...)
		out.Omitted = append(out.Omitted, plan.GetOmitted()...)
	}
	return out, nil
}

func (s *Server) planNode(ctx context.Context, node string, req *skeinv1.PlanPathsRequest) (*skeinv1.PlanPathsResponse, error) {
	if s.isLost(node) {
		return nil, refuse("bring the node back", "node %s is lost", node)
	}
	plan, err := s.Projects.PlanPaths(ctx, node, req)
	for _, p := range plan.GetPaths() {
		if p.GetPath().GetNode() != node {
			return nil, refuse("", "node %s has planned a path of another node", node)
		}
	}
	return plan, err
}

// unplanned lists the paths that a node might have saved.
func (s *Server) unplanned(ctx context.Context, node string, requests []*skeinv1.RequestedPath, cause error) (missing []*skeinv1.UnsavedHostPath) {
	_, _, info := s.Explain(ctx, cause)
	byPath := map[string]*skeinv1.UnsavedHostPath{}
	for _, r := range requests {
		use := r.GetUse()
		isExcluded := r.Chosen != nil && !r.GetChosen()
		if isExcluded || use.GetSource() || hostpaths.IsSystem(use.GetPath(), r.GetDirectory()) {
			continue
		}

		m := byPath[use.GetPath()]
		if m == nil {
			m = &skeinv1.UnsavedHostPath{Node: node, Path: use.GetPath(), Reason: s.ErrorText(ctx, cause), Hint: info.GetHint()}
			byPath[use.GetPath()] = m
			missing = append(missing, m)
		}
		m.Uses = append(m.Uses, use)
	}
	return missing
}

// SurveyHostPaths implements ClusterBackupService.
func (h *handler) SurveyHostPaths(ctx context.Context, req *skeinv1.SurveyHostPathsRequest) (*skeinv1.SurveyHostPathsResponse, error) {
	if _, err := exclude.Parse(req.GetExclude()); err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	inv := newInventory()
	scope, _, err := h.scopeOf(inv, req.GetNamespace())
	if err != nil {
		return nil, err
	}
	h.addProjects(inv, scope)

	plan, err := h.planPaths(ctx, inv.paths, req.GetExclude(), true)
	if err != nil {
		return nil, err
	}
	out := &skeinv1.SurveyHostPathsResponse{Omitted: slices.Concat(plan.GetMissing(), plan.GetOmitted())}
	for _, p := range plan.GetPaths() {
		out.Paths = append(out.Paths, p.GetPath())
	}
	return out, nil
}

// addProjects adds the Compose projects and their host paths to an inventory.
func (s *Server) addProjects(inv *inventory, scope objects) {
	if !s.readsProjects() {
		return
	}

	inv.projects = projectsOf(scope)
	for _, name := range slices.Sorted(maps.Keys(inv.projects)) {
		p := inv.projects[name]
		for _, unplaced := range s.requestPaths(inv.paths, p) {
			if !hostpaths.IsSystem(unplaced, "/") {
				inv.warn("the host path %s of project %s is not in the backup, because no Pod shows which node has it", unplaced, name)
				inv.addHostPath(unplaced, p.namespace)
			}
		}
	}
}
