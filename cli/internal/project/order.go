package project

import (
	"context"
	"maps"
	"slices"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// DependencyGraph holds the dependencies that apply recorded on a project's workloads.
type DependencyGraph struct {
	apps      map[string]string             // app label by graphKey
	refs      map[string]*skeinv1.ObjectRef // Deployments and DaemonSets, by app
	dependsOn map[string]map[string]bool    // dependencies by app; true means "restart: true"
}

func graphKey(ref *skeinv1.ObjectRef) string {
	return resource.LookupKind(ref.GetKind()).Name + "/" + ref.GetName()
}

// Dependencies reads the dependency graph of the project in the current namespace. The graph is
// empty if the namespace has no project.
func Dependencies(ctx context.Context, cluster *client.Cluster) (*DependencyGraph, error) {
	g := &DependencyGraph{apps: map[string]string{}, refs: map[string]*skeinv1.ObjectRef{}, dependsOn: map[string]map[string]bool{}}
	for _, kind := range []string{"deployment", "daemonset", "job", "cronjob"} {
		list, err := listAs[map[string]any](ctx, cluster, kind, Selector(cluster.Namespace))
		if kind == "cronjob" && connect.CodeOf(err) == connect.CodePermissionDenied {
			continue // see ScheduledServices
		}
		if err != nil {
			return nil, err
		}
		for _, fields := range list {
			o := compose.Object{Fields: fields}
			ref := &skeinv1.ObjectRef{Kind: kind, Namespace: cluster.Namespace, Name: o.Name()}
			text, _ := output.Field(fields, "metadata", "annotations", compose.DependsOnAnnotation).(string)
			g.apps[graphKey(ref)] = o.App()
			g.dependsOn[o.App()] = compose.ParseDependsOn(text)
			if kind != "job" && kind != "cronjob" {
				g.refs[o.App()] = ref
			}
		}
	}
	return g, nil
}

// Layers groups objects into layers, so that each object is in a later layer than its dependencies.
// Objects that are not workloads of the project are in the first layer.
func (g *DependencyGraph) Layers(refs []*skeinv1.ObjectRef) [][]*skeinv1.ObjectRef {
	depths := map[string]int{}
	var depth func(app string) int
	depth = func(app string) int {
		if d, seen := depths[app]; seen {
			return d
		}
		depths[app] = 0 // breaks cycles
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

// WithDependents adds to refs the services that depend on them, directly or indirectly, with
// "restart: true".
func (g *DependencyGraph) WithDependents(refs []*skeinv1.ObjectRef) []*skeinv1.ObjectRef {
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

// DeleteInOrder deletes the objects of a project. Each Compose service is stopped before the
// services that it depends on. Services, NetworkPolicies, ConfigMaps and Secrets are deleted last,
// because a terminating Pod may still use them.
func DeleteInOrder(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, refs []*skeinv1.ObjectRef) error {
	graph, err := Dependencies(c.Context, cluster)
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
	layers := graph.Layers(workloads)
	slices.Reverse(layers)
	var failures []error
	for _, layer := range append(layers, others) {
		if len(layer) > 0 && c.Context.Err() == nil {
			failures = append(failures, DeleteAll(s, c, cluster, layer))
		}
	}
	return clierr.Join(append(failures, c.Context.Err()))
}

// Exists reports whether the current namespace was created from a Compose file.
func Exists(ctx context.Context, cluster *client.Cluster) bool {
	namespace, _, err := resource.Read(ctx, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: cluster.Namespace})
	return err == nil && output.Field(namespace, "metadata", "annotations", compose.FileAnnotation) != nil
}
