package checks

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// Survey examines the running version once. live has the project's workloads, Services and Ingresses.
func (p Project) Survey(ctx context.Context, live []object.Object) (found release.Inspection, err error) {
	var activity release.ProjectActivity
	if p.Detailed {
		found.Detailed = true
		found.Check = p.Check
		activity, err = p.activity(ctx)
		if err != nil {
			return found, err
		}
	}

	found.Ports, err = p.ports(ctx)
	if err != nil {
		return found, err
	}
	found.Pages, err = p.pages(ctx, release.PageQuery{Detailed: found.Detailed, Open: found.Ports, Check: found.Check})
	if err != nil || !p.Detailed {
		return found, err
	}

	found.Unused = p.unusedPorts(&found, live, activity)
	found.Neighbors = map[string][]string{}
	for service, a := range activity.Services {
		if len(a.Neighbors) > 0 {
			found.Neighbors[service] = a.Neighbors
		}
	}
	found.Unchecked = unchecked(&found, live)
	return found, nil
}

// Baseline records how the running version works. It requests the pages twice, and keeps what is stable.
// desired has the objects of the next release, or is nil if that changes only images.
func (p Project) Baseline(ctx context.Context, live, desired []object.Object) (release.Inspection, error) {
	baseline, err := p.Survey(ctx, live)
	if err != nil {
		return baseline, err
	}
	dropRemovedPorts(&baseline, live, desired)
	if !p.Detailed {
		return baseline, nil
	}

	again, err := p.pages(ctx, queryAfter(&baseline, baseline.Ports))
	for _, second := range again {
		if first := baseline.Page(second.Address); first != nil {
			*first = judge.Stable(*first, second)
		}
	}
	baseline.Unchecked = unchecked(&baseline, slices.Concat(desired, live))
	return baseline, err
}

func (p Project) unusedPorts(found *release.Inspection, live []object.Object, activity release.ProjectActivity) map[string][]int32 {
	unused := map[string][]int32{}
	for service, ports := range found.Ports {
		used := declaredPorts(live, service)
		for _, port := range activity.Services[service].Served {
			used[port] = true
		}
		for _, page := range found.Pages {
			if page.Service == service && page.Check.Passes() {
				used[page.Port] = true
			}
		}

		for _, port := range ports {
			if !used[port] && !slices.Contains(p.Exposed, fmt.Sprintf("%s:%d", service, port)) {
				unused[service] = append(unused[service], port)
			}
		}
	}
	return unused
}

// dropRemovedPorts omits the ports that the new file no longer declares.
func dropRemovedPorts(baseline *release.Inspection, live, desired []object.Object) {
	workloads := workloadsOf(desired)
	for service, ports := range baseline.Ports {
		if workloads[service] == nil {
			continue // it is of another profile, or an orphan
		}

		before := declaredPorts(live, service)
		after := declaredPorts(desired, service)
		isRemoved := func(port int32) bool { return before[port] && !after[port] }
		baseline.Ports[service] = slices.DeleteFunc(ports, isRemoved)
		baseline.Pages = slices.DeleteFunc(baseline.Pages, func(page release.Page) bool { return page.Service == service && isRemoved(page.Port) })
	}
}

// Refusal returns why the trial.check of a baseline cannot judge the next version, or nil. The check
// applies to the sites that pass it in the running version. If that has errors, the check may be right
// although no site passes it.
func Refusal(baseline *release.Inspection) *release.Problem {
	if baseline.Check.Path == "" {
		return nil
	}

	reason := fmt.Sprintf("none of its services serves %.100q over HTTP", baseline.Check.Path)
	hasPath := false
	for _, page := range baseline.Pages {
		if page.Check.Passes() || mayRecover(page) {
			return nil
		}
		if page.Check != nil && !hasPath {
			reason = judge.DescribeCheck(baseline.Check, page)
			hasPath = page.Check.Status == http.StatusOK
		}
	}
	return &release.Problem{Cause: release.CauseInvalid, Message: "the running version does not pass trial.check: " + reason, Hint: judge.CheckHint}
}

func mayRecover(page release.Page) bool {
	status := page.Status
	if page.Check != nil {
		status = page.Check.Status
	}
	return status == 0 || status == http.StatusTooManyRequests || status >= http.StatusInternalServerError
}
