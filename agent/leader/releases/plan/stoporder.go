package plan

import (
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

// A StopOrder is the order in which the services of a project stop. It follows depends_on. Files often
// omit that, so sites also stop before other servers, and services with data stop last.
type StopOrder struct {
	graph    depgraph.Graph // acyclic
	baseline release.Inspection
	hasData  map[string]bool
}

// NewStopOrder returns the order for a project's objects.
func NewStopOrder(live Objects, graph depgraph.Graph, baseline release.Inspection) StopOrder {
	order := StopOrder{graph: graph.Acyclic(), baseline: baseline, hasData: map[string]bool{}}
	for _, w := range live.Workloads() {
		if template, ok := object.PodTemplateOf(w); ok && core.HasData(template.Spec) {
			order.hasData[ServiceOf(w)] = true
		}
	}
	return order
}

// StillNeeded returns the services that must not stop yet. At least one running service is not among them.
func (o StopOrder) StillNeeded(running []string) map[string]bool {
	needed := map[string]bool{}
	for _, service := range running {
		for _, upstream := range o.graph.Upstream(service) {
			needed[upstream] = true
		}
	}

	// No router waits for the requests to a published port, so a site needs its servers until it exits.
	if slices.ContainsFunc(running, o.hasPage) {
		for service := range o.baseline.Ports {
			if !o.hasPage(service) && !slices.ContainsFunc(o.graph.Upstream(service), o.hasPage) {
				needed[service] = true
			}
		}
	}

	current := stageDataServer
	for _, service := range running {
		if !needed[service] {
			current = min(current, o.stage(service))
		}
	}
	for _, service := range running {
		if o.stage(service) > current {
			needed[service] = true
		}
	}
	return needed
}

// The stages of the services whose order is otherwise open.
const (
	stageWithoutData = iota
	stageDataClient  // such as a worker with a volume for uploads
	stageDataServer
)

func (o StopOrder) stage(service string) int {
	switch {
	case !o.hasData[service]:
		return stageWithoutData
	case len(o.baseline.Ports[service]) == 0:
		return stageDataClient
	}
	return stageDataServer
}

func (o StopOrder) hasPage(service string) bool {
	return slices.ContainsFunc(o.baseline.Pages, func(p release.Page) bool { return p.Service == service && p.Status != 0 })
}
