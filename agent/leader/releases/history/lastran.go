package history

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// asRunning gives each Deployment that was rolled back the template and the configuration that it runs,
// if a release has them. An undo would otherwise write the failed template, and could start it again.
func (c *Catalog) asRunning(h *Copy, live plan.Objects) plan.Objects {
	for _, obj := range live.Workloads() {
		d, ok := obj.(*appsv1.Deployment)
		if !ok {
			continue
		}
		running := c.live.RollbackHash(d)
		if running == "" {
			continue
		}

		for _, r := range slices.Backward(h.Releases) {
			saved, _ := c.ReadContent(h, r.Number) // another release may have the version
			earlier, ok := saved.Find(plan.RefOf(d)).(*appsv1.Deployment)
			if !ok || plan.RollbackOf(earlier) != "" {
				continue
			}

			earlier.Spec.Replicas = d.Spec.Replicas
			if returned := withDeployment(live, earlier, saved); c.live.RevisionHash(earlier, returned) == running {
				live = returned
				break
			}
		}
	}
	return live
}

// withDeployment returns a copy of live with a saved Deployment and its saved configuration, except for
// the configuration that other workloads use.
func withDeployment(live plan.Objects, d *appsv1.Deployment, saved plan.Objects) plan.Objects {
	var shared []release.Ref
	for _, other := range live.Workloads() {
		if plan.RefOf(other) != plan.RefOf(d) {
			shared = append(shared, plan.ConfigOf(other)...)
		}
	}

	out := slices.Clone(live)
	for _, ref := range append(plan.ConfigOf(d), plan.RefOf(d)) {
		obj := saved.Find(ref)
		i := slices.IndexFunc(out, func(other object.Object) bool { return plan.RefOf(other) == ref })
		switch {
		case obj == nil: // it is external
		case i < 0:
			out = slices.Insert(out, 0, obj) // configuration is written before the workloads
		case !slices.Contains(shared, ref):
			out[i] = obj
		}
	}
	return out
}
