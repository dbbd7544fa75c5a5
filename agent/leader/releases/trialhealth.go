package releases

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/releases/accepted"
	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// whyUnhealthy returns why the live project cannot be the measure for a new version, or "". If
// broken is true, its programs may fail; see brokenByUpdate.
func whyUnhealthy(in plan.Input, broken bool) string {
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
		case broken && failsByItself(seen):
		case !seen.Available && !seen.Ready, failed:
			return "service " + name + " is not available: " + seen.Reason
		}
	}
	return ""
}

// failsByItself reports whether another version could repair a service.
func failsByItself(seen plan.Status) bool {
	fails := seen.Crashed || seen.Unhealthy != ""
	return fails && !seen.Blocked
}

// brokenByUpdate reports whether a project fails in a version that a trial or an update has installed.
// It has no time limit, because the fix may take weeks.
func (c *Controller) brokenByUpdate(h *release.History, in plan.Input) bool {
	r := accepted.Updated(h)
	if r == nil {
		return false
	}

	hasSymptom := slices.ContainsFunc(r.Symptoms, func(s release.Symptom) bool { return !s.Quiet })
	return hasSymptom || slices.ContainsFunc(in.Live.Workloads(), func(w object.Object) bool {
		return object.KindOf(w).Name != object.KindJob && failsByItself(in.Seen[plan.ServiceOf(w)])
	})
}

// expectRepair changes the baseline of a broken project. Its fix must not keep the errors that have
// appeared since the update.
func expectRepair(h *release.History, baseline *release.Inspection) {
	r := accepted.Updated(h)
	if r == nil {
		return
	}

	for i := range baseline.Pages {
		page := &baseline.Pages[i]
		explained := slices.ContainsFunc(r.Symptoms, func(s release.Symptom) bool { return explains(s, *page) })
		if !explained || slices.Contains(baseline.Unused[page.Service], page.Port) {
			continue
		}
		page.Status = http.StatusBadRequest // like a new site, it may reject the request, but must not fail
		baseline.Unchecked = slices.DeleteFunc(baseline.Unchecked, func(gap string) bool { return strings.Contains(gap, " "+page.Address+" ") })
	}
}

// explains reports whether a page fails because of a symptom.
func explains(s release.Symptom, page release.Page) bool {
	switch {
	case s.Service != page.Service:
		return false
	case s.Kind == release.SymptomCrashes:
		return page.Status == 0
	}
	return judge.PageError(nil, page) != ""
}
