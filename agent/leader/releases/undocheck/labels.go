package undocheck

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/discovery"
)

// removedLabelWarnings names the labels that an undo takes from the services. A proxy reads them, so one
// may be a login or a list of allowed addresses.
func removedLabelWarnings(t *target) (warnings []string) {
	for _, current := range t.live.Workloads() {
		earlier := t.saved.WorkloadOf(plan.ServiceOf(current))
		if earlier == nil {
			continue
		}

		removed := proxyLabels(current)
		for name := range proxyLabels(earlier) {
			delete(removed, name)
		}
		if len(removed) > 0 {
			names := plan.Clip(strings.Join(slices.Sorted(maps.Keys(removed)), ", "))
			warnings = append(warnings, fmt.Sprintf("service %q loses labels that your proxy reads, which may remove a login: %s", plan.ServiceOf(current), names))
		}
	}
	return warnings
}

func proxyLabels(workload object.Object) map[string]string {
	labels := map[string]string{}
	containers, _ := discovery.ParseContainers(workload.GetAnnotations()[discovery.AnnotationContainers]) // the proxy gets none either
	for _, c := range containers {
		maps.Copy(labels, c.Labels)
	}
	return labels
}
