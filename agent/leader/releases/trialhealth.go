package releases

import (
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
)

// whyUnhealthy returns why the live project cannot be the measure for a new version, or "".
func whyUnhealthy(in plan.Input) string {
	workloads := in.Live.Workloads()
	if len(workloads) == 0 {
		return "it is not running"
	}

	for _, w := range workloads {
		name := plan.ServiceOf(w)
		seen := in.Seen[name]
		d, isDeployment := w.(*appsv1.Deployment)
		failed := slices.ContainsFunc(slices.Collect(maps.Values(seen.ExitCodes)), func(code int) bool { return code != 0 })
		switch {
		case object.KindOf(w).Name == object.KindJob:
		case isDeployment && d.Spec.Paused:
			return "the rollout of service " + name + " is paused"
		case !seen.Available && !seen.Ready, failed:
			return "service " + name + " is not available: " + seen.Reason
		}
	}
	return ""
}
