package checks

import (
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/skein-dev/skein/agent/leader/releases/judge"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
)

// Checked describes the pages and the ports that the next version must offer.
func Checked(found *release.Inspection) (checked []string) {
	for _, page := range found.Pages {
		if judge.PageError(nil, page) == "" {
			checked = append(checked, "the front page "+page.Address)
		}
		if page.Check.Passes() {
			checked = append(checked, "trial.check at "+page.Address)
		}
	}

	for _, service := range slices.Sorted(maps.Keys(found.Ports)) {
		ports := found.Ports[service]
		used := slices.DeleteFunc(slices.Clone(ports), func(port int32) bool { return slices.Contains(found.Unused[service], port) })
		switch {
		case len(used) > 0:
			checked = append(checked, judge.DescribePorts(used)+" of "+service)
		case len(ports) == 1:
			checked = append(checked, judge.DescribePorts(ports)+" of "+service)
		case len(ports) > 1:
			checked = append(checked, "one of "+judge.DescribePorts(ports)+" of "+service)
		}
	}
	return checked
}

// unchecked returns release.Inspection.Unchecked.
func unchecked(found *release.Inspection, project []object.Object) (gaps []string) {
	for _, page := range found.Pages {
		gaps = append(gaps, pageGap(found, page))
	}

	workloads := workloadsOf(project)
	for _, service := range slices.Sorted(maps.Keys(workloads)) {
		gaps = append(gaps, serviceGap(found, workloads[service]))
	}
	return slices.DeleteFunc(gaps, func(gap string) bool { return gap == "" })
}

func pageGap(found *release.Inspection, page release.Page) string {
	switch {
	case page.Check.Passes():
		return ""
	case judge.PageError(nil, page) != "":
		return "the front page " + page.Address + " (it already fails)"
	case page.Status >= http.StatusMultipleChoices:
		return fmt.Sprintf("the content of %s (it responds with status %d)", page.Address, page.Status)
	case !judge.Compares(found, page):
		return "the content of " + page.Address
	}
	return ""
}

func serviceGap(found *release.Inspection, workload object.Object) string {
	service := serviceOf(workload)
	template, _ := object.PodTemplateOf(workload)
	hasPage := slices.ContainsFunc(found.Pages, func(page release.Page) bool { return page.Service == service })

	switch kind := object.KindOf(workload).Name; {
	case kind == object.KindCronJob:
		return "the scheduled task " + service
	case kind == object.KindJob, hasPage, podspec.Probed(template.Spec):
		return ""
	case template.Spec.HostNetwork:
		return "the ports of " + service + " (it uses the host's network)"
	}
	return "the work of " + service + " (it has no page and no health check)"
}
