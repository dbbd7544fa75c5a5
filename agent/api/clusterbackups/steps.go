package clusterbackups

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/depgraph"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The last phase of a restore has steps, so that each service of a Compose project starts after the
// services in its depends_on. The client waits for those between the steps.

// A step is a part of the last phase.
type step struct {
	objects      []*manifest.Saved
	dependencies []*manifest.Saved // those of the objects that later steps depend on
}

func serviceOf(s *manifest.Saved) string {
	return s.Object.GetNamespace() + "/" + s.Object.GetLabels()["app"]
}

// graphOf returns the dependencies between the saved workloads, named by serviceOf.
func graphOf(saved []*manifest.Saved) depgraph.Graph {
	graph := depgraph.Graph{}
	for _, s := range saved {
		if s.Kind.PodTemplate == nil || s.Object.GetLabels()["app"] == "" {
			continue
		}

		edges := depgraph.Parse(s.Object.GetAnnotations()[release.AnnotationDependsOn])
		for i := range edges {
			edges[i].On = s.Object.GetNamespace() + "/" + edges[i].On
		}
		graph[serviceOf(s)] = append(graph[serviceOf(s)], edges...)
	}
	return graph
}

// stepsOf divides the objects of the last phase into at least one step, and keeps their order.
func stepsOf(saved []*manifest.Saved) []step {
	graph := graphOf(saved)
	depth := graph.Depths()
	last := 0
	needed := map[string]bool{}
	for service, edges := range graph {
		last = max(last, depth[service])
		for _, e := range edges {
			needed[e.On] = true
		}
	}

	steps := make([]step, last+1)
	for _, s := range saved {
		at := &steps[0]
		switch {
		case s.Kind.PodTemplate != nil:
			at = &steps[depth[serviceOf(s)]]
			if needed[serviceOf(s)] && !hasEnded(s) && !isSuspended(s) {
				at.dependencies = append(at.dependencies, s)
			}
		case stageOf(s, nil) >= stageWorkloads:
			at = &steps[last]
		}
		at.objects = append(at.objects, s)
	}
	return steps
}

func isSuspended(s *manifest.Saved) bool {
	if s.Kind.Suspend == nil {
		return false
	}
	suspend := *s.Kind.Suspend(s.Object)
	return suspend != nil && *suspend
}

// start runs the requested step, or all steps. everything holds the objects of all phases.
func (r *restore) start(ctx context.Context, steps []step, everything []*manifest.Saved) error {
	from := 0
	to := len(steps)
	if n := int(r.req.GetStep()); n < 0 || n > len(steps) {
		return backend.BadRequest("the restore has no step %d", n)
	} else if n > 0 {
		from = n - 1
		to = n
	}
	var earlier, now, later []*manifest.Saved
	for i, s := range steps {
		switch {
		case i < from:
			earlier = append(earlier, s.objects...)
		case i < to:
			now = append(now, s.objects...)
		default:
			later = append(later, s.objects...)
		}
	}
	if err := r.write(ctx, now); err != nil {
		return err
	}
	if err := r.release(ctx, slices.Concat(earlier, now), later); err != nil {
		return err
	}
	if to < len(steps) {
		for _, s := range steps[from].dependencies {
			r.out.Dependencies = append(r.out.Dependencies, &skeinv1.Applied{Object: backend.RefOf(s.Key()), Awaitable: true})
		}
		return nil
	}
	if err := r.Store.Restores().RestoreOwners(ctx, everything); err != nil {
		return err
	}
	if err := r.recordOrigin(ctx); err != nil {
		return err
	}
	if err := r.recordAncestors(ctx); err != nil {
		return err
	}
	if err := r.listClaimUsers(); err != nil {
		return err
	}
	if err := r.restoreExpiry(ctx); err != nil {
		return err
	}
	return r.restoreSettings(ctx)
}
