package clusterbackups

import (
	"context"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/node/shutdown"
	"github.com/skein-dev/skein/agent/object/manifest"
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

// stepsOf divides the objects of the last phase into at least one step, and keeps their order.
func stepsOf(saved []*manifest.Saved) []step {
	dependents := shutdown.Dependents{}
	depth := map[string]int{}
	for _, s := range saved {
		if s.Kind.PodTemplate != nil {
			depth[serviceOf(s)] = 0
			dependents.Add(&metav1.ObjectMeta{Namespace: s.Object.GetNamespace(), Labels: s.Object.GetLabels(), Annotations: s.Object.GetAnnotations()})
		}
	}
	last := 0
	for deeper := true; deeper && last < len(depth); { // the limit ends a cycle
		deeper = false
		for service, others := range dependents {
			if d, exists := depth[service]; !exists || d != last {
				continue
			}
			for _, other := range others {
				depth[other] = last + 1
				deeper = true
			}
		}
		if deeper {
			last++
		}
	}
	steps := make([]step, last+1)
	for _, s := range saved {
		at := &steps[0]
		switch {
		case s.Kind.PodTemplate != nil:
			at = &steps[depth[serviceOf(s)]]
			if len(dependents[serviceOf(s)]) > 0 && !hasEnded(s) && !isSuspended(s) {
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
	if err := r.Store.RestoreOwners(ctx, everything); err != nil {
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
