package cli

import (
	"context"
	"maps"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A dependencyGraph holds the dependencies that apply recorded on the workloads of a project.
type dependencyGraph struct {
	apps      map[string]string             // the label app, by graphKey
	refs      map[string]*skeinv1.ObjectRef // Deployments and DaemonSets, by app
	dependsOn map[string]map[string]bool    // by app; the value is true for restart: true
}

func graphKey(ref *skeinv1.ObjectRef) string { return kindOf(ref.GetKind()).name + "/" + ref.GetName() }

// dependencies reads the graph of the project in the cluster's namespace. It is empty if the
// namespace holds no project.
func (t *cluster) dependencies(ctx context.Context) (*dependencyGraph, error) {
	g := &dependencyGraph{apps: map[string]string{}, refs: map[string]*skeinv1.ObjectRef{}, dependsOn: map[string]map[string]bool{}}
	for _, kind := range []string{"deployment", "daemonset", "job"} {
		list, err := listAs[map[string]any](ctx, t, kind, ofProject(t.namespace))
		if err != nil {
			return nil, err
		}
		for _, fields := range list {
			o := compose.Object{Fields: fields}
			ref := &skeinv1.ObjectRef{Kind: kind, Namespace: t.namespace, Name: o.Named()}
			text, _ := field(fields, "metadata", "annotations", compose.DependsOnAnnotation).(string)
			g.apps[graphKey(ref)], g.dependsOn[o.App()] = o.App(), compose.ParseDependsOn(text)
			if kind != "job" {
				g.refs[o.App()] = ref
			}
		}
	}
	return g, nil
}

// layers groups objects so that each comes after those it depends on. Objects that are not
// workloads of the project are in the first layer.
func (g *dependencyGraph) layers(refs []*skeinv1.ObjectRef) [][]*skeinv1.ObjectRef {
	depths := map[string]int{}
	var depth func(app string) int
	depth = func(app string) int {
		if d, seen := depths[app]; seen {
			return d
		}
		depths[app] = 0 // ends a cycle
		deepest := 0
		for _, other := range slices.Sorted(maps.Keys(g.dependsOn[app])) {
			deepest = max(deepest, depth(other)+1)
		}
		depths[app] = deepest
		return deepest
	}
	byDepth := map[int][]*skeinv1.ObjectRef{}
	for _, ref := range refs {
		d := depth(g.apps[graphKey(ref)])
		byDepth[d] = append(byDepth[d], ref)
	}
	var out [][]*skeinv1.ObjectRef
	for _, d := range slices.Sorted(maps.Keys(byDepth)) {
		out = append(out, byDepth[d])
	}
	return out
}

// withDependents adds the services that depend on refs with restart: true, directly or not.
func (g *dependencyGraph) withDependents(refs []*skeinv1.ObjectRef) []*skeinv1.ObjectRef {
	for i := 0; i < len(refs); i++ {
		for _, app := range slices.Sorted(maps.Keys(g.refs)) {
			listed := slices.ContainsFunc(refs, func(ref *skeinv1.ObjectRef) bool { return g.apps[graphKey(ref)] == app })
			if !listed && g.dependsOn[app][g.apps[graphKey(refs[i])]] {
				refs = append(refs, g.refs[app])
			}
		}
	}
	return refs
}

// deleteInOrder deletes the objects of a project. A service is stopped before those it depends on,
// and names, networks and files are deleted last, because a stopping service may still use them.
func (s *session) deleteInOrder(c *cli.Context, cluster *cluster, refs []*skeinv1.ObjectRef) error {
	graph, err := cluster.dependencies(c.Context)
	if err != nil {
		return err
	}
	var workloads, others []*skeinv1.ObjectRef
	for _, ref := range refs {
		if graph.apps[graphKey(ref)] != "" {
			workloads = append(workloads, ref)
		} else {
			others = append(others, ref)
		}
	}
	layers := graph.layers(workloads)
	slices.Reverse(layers)
	var failures []error
	for _, layer := range append(layers, others) {
		if len(layer) > 0 && c.Context.Err() == nil {
			failures = append(failures, s.deleteAll(c, cluster, layer))
		}
	}
	return joinFailures(append(failures, c.Context.Err()))
}

// restartInOrder restarts workloads. Services of a project are restarted after those they depend
// on, together with the services that depend on them with restart: true.
func (s *session) restartInOrder(c *cli.Context, to *targets, patch *skeinv1.PatchRequest) error {
	layers := [][]*skeinv1.ObjectRef{to.refs}
	elsewhere := slices.ContainsFunc(to.refs, func(ref *skeinv1.ObjectRef) bool { return ref.GetNamespace() != to.cluster.namespace })
	if len(to.refs) > 0 && !elsewhere && to.cluster.isProject(c.Context) {
		graph, err := to.cluster.dependencies(c.Context)
		if err != nil {
			return err
		}
		if !c.Bool("no-deps") {
			to.refs = graph.withDependents(to.refs)
		}
		layers = graph.layers(to.refs)
		s.warnUnappliedEdits(c, to.cluster, to.refs)
	}
	var failures []error
	for _, layer := range layers {
		part := *to
		part.refs = layer
		if failures = append(failures, s.patchTargets(c, &part, patch, "restarted")); c.Context.Err() != nil {
			break
		}
	}
	return joinFailures(failures)
}

// isProject reports whether the cluster's namespace was created from a Compose file.
func (t *cluster) isProject(ctx context.Context) bool {
	namespace, _, err := t.read(ctx, &skeinv1.ObjectRef{Kind: "namespace", Name: t.namespace})
	return err == nil && field(namespace, "metadata", "annotations", compose.FileAnnotation) != nil
}
