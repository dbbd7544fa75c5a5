// Package lifecycle orders the services of a running Compose project for down and restart, and
// deletes them.
package lifecycle

import (
	"context"
	"maps"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/internal/project/depgraph"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// DependencyGraph holds the dependencies that apply recorded on a project's workloads.
type DependencyGraph struct {
	apps      map[string]string             // app label by graphKey
	refs      map[string]*skeinv1.ObjectRef // Deployments and DaemonSets, by app
	dependsOn depgraph.Graph                // by app
}

func graphKey(ref *skeinv1.ObjectRef) string {
	return resource.LookupKind(ref.GetKind()).Name + "/" + ref.GetName()
}

// Dependencies reads the dependency graph of the project in the current namespace. The graph is
// empty if the namespace has no project.
func Dependencies(ctx context.Context, cluster *client.Cluster) (*DependencyGraph, error) {
	g := &DependencyGraph{apps: map[string]string{}, refs: map[string]*skeinv1.ObjectRef{}, dependsOn: depgraph.Graph{}}
	for _, kind := range []string{"deployment", "daemonset", "job", "cronjob"} {
		list, err := live.List[map[string]any](ctx, cluster, kind, live.Selector(cluster.Namespace))
		if kind == "cronjob" && connect.CodeOf(err) == connect.CodePermissionDenied {
			continue // see live.ScheduledServices
		}
		if err != nil {
			return nil, err
		}
		for _, fields := range list {
			o := compose.Object{Fields: fields}
			ref := &skeinv1.ObjectRef{Kind: kind, Namespace: cluster.Namespace, Name: o.Name()}
			text, _ := output.Field(fields, "metadata", "annotations", compose.DependsOnAnnotation).(string)
			g.apps[graphKey(ref)] = o.App()
			g.dependsOn[o.App()] = depgraph.Parse(text)
			if kind != "job" && kind != "cronjob" {
				g.refs[o.App()] = ref
			}
		}
	}
	return g, nil
}

// Graph returns the dependencies by the workloads' app labels.
func (g *DependencyGraph) Graph() depgraph.Graph { return g.dependsOn }

// Layers groups objects into layers, so that each object is in a later layer than its dependencies.
// Objects that are not workloads of the project are in the first layer.
func (g *DependencyGraph) Layers(refs []*skeinv1.ObjectRef) [][]*skeinv1.ObjectRef {
	depths := g.dependsOn.Depths()
	byDepth := map[int][]*skeinv1.ObjectRef{}
	for _, ref := range refs {
		d := depths[g.apps[graphKey(ref)]]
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
		for _, app := range g.dependsOn.RestartedWith(g.apps[graphKey(refs[i])]) {
			listed := slices.ContainsFunc(refs, func(ref *skeinv1.ObjectRef) bool { return g.apps[graphKey(ref)] == app })
			if !listed && g.refs[app] != nil {
				refs = append(refs, g.refs[app])
			}
		}
	}
	return refs
}
