package checks

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// survey examines the running version once.
func (p Project) survey(ctx context.Context, live []object.Object, open release.OpenPorts) (found release.Inspection, err error) {
	activity, err := p.activity(ctx)
	if err != nil {
		return found, err
	}

	found.Detailed = true
	found.Check = p.Check
	found.Ports = open.TCP
	found.Pages, err = p.pages(ctx, release.PageQuery{Detailed: found.Detailed, Open: found.Ports, Check: found.Check})
	if err != nil {
		return found, err
	}

	found.Unused = p.unusedPorts(&found, live, activity)
	found.Neighbors = map[string][]string{}
	for service, a := range activity.Services {
		if len(a.Neighbors) > 0 {
			found.Neighbors[service] = a.Neighbors
		}
	}
	return found, nil
}

// Baseline records how the running version works. It requests the pages again, and keeps what is stable.
// live has the project's workloads, Services and Ingresses. desired has the objects of the next release,
// or is nil if that changes only images.
func (p Project) Baseline(ctx context.Context, live, desired []object.Object) (release.Inspection, error) {
	open, err := p.ports(ctx)
	if err != nil {
		return release.Inspection{}, err
	}
	baseline, err := p.survey(ctx, live, open)
	if err != nil {
		return baseline, err
	}
	dropRemovedPorts(&baseline, live, desired)

	err = p.keepStable(ctx, &baseline)
	baseline.Unchecked = unchecked(&baseline, slices.Concat(desired, live))
	p.addUDPPorts(&baseline, open, live, desired)
	return baseline, err
}

// keepStable requests the pages of a baseline again, and keeps what both responses share. A page that
// fails is not checked in the next version, so a third request decides if only one of the two has failed.
func (p Project) keepStable(ctx context.Context, baseline *release.Inspection) error {
	second, err := p.requestAgain(ctx, baseline)
	if err != nil {
		return err
	}

	failedOnce := func(first release.Page) bool {
		again := second.Page(first.Address)
		return again != nil && fails(first) != fails(*again)
	}
	var third release.Inspection
	if slices.ContainsFunc(baseline.Pages, failedOnce) {
		third, err = p.requestAgain(ctx, baseline)
		if err != nil {
			return err
		}
	}

	for i, first := range baseline.Pages {
		again := second.Page(first.Address)
		decider := third.Page(first.Address)
		switch {
		case again == nil:
		case decider == nil || !failedOnce(first):
			baseline.Pages[i] = judge.Stable(first, *again)
		case fails(*decider) == fails(first):
			baseline.Pages[i] = judge.Stable(first, *decider)
		default:
			baseline.Pages[i] = judge.Stable(*again, *decider)
		}
	}
	return nil
}

// requestAgain requests all pages of a baseline. A query would omit those that have not responded.
func (p Project) requestAgain(ctx context.Context, baseline *release.Inspection) (again release.Inspection, err error) {
	all := *baseline
	all.Pages = slices.Clone(baseline.Pages)
	for i, page := range all.Pages {
		all.Pages[i].Status = cmp.Or(page.Status, http.StatusGatewayTimeout)
	}

	again.Pages, err = p.pages(ctx, queryAfter(&all, baseline.Ports))
	return again, err
}

func fails(page release.Page) bool { return judge.PageError(nil, page) != "" }

// Unresponsive names a site of a baseline that has not responded, or returns "". An overloaded site looks
// like that although it works, and any next version would pass in its place.
func Unresponsive(baseline *release.Inspection) string {
	for _, page := range baseline.Pages {
		if page.Status == 0 && !page.Check.Passes() {
			return judge.PageError(nil, page)
		}
	}
	return ""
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
