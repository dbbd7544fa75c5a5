package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// failingRoutesTimeout bounds the delay that unresponsive nodes add to the overview.
	failingRoutesTimeout = 500 * time.Millisecond
	minRouteFailures     = 3
)

type routeID struct{ namespace, ingress, service, host, path string }

// routeOutcomes sums a route's recent requests over all nodes.
type routeOutcomes struct {
	requests, failures int
	nodes              []string // where requests mostly fail
	cause              string
	causeTime          time.Time
}

func mostlyFail(requests, failures int) bool {
	return failures >= minRouteFailures && 2*failures > requests
}

// failingRoutes describes the routes whose recent requests mostly got no response from a Service
// that has ready endpoints. It reports one route for each Service of an Ingress.
func (dg *Diagnoser) failingRoutes(ctx context.Context) ([]Problem, error) {
	if len(dg.Cfg.Consensus.Store().List(object.KindSite, "", "")) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, failingRoutesTimeout)
	defer cancel()
	health := dg.Cfg.Peers.Health()
	set, err := dg.queryRoutersIf(ctx, &skeinv1.RouterStatusRequest{Stats: true}, func(node string) bool {
		return cmp.Or(health[node].State, "alive") == "alive"
	})
	if err != nil {
		return nil, err
	}
	ids, routes := set.recentOutcomes()
	var problems []Problem
	reported := map[routeID]bool{}
	for _, id := range ids {
		r, service := routes[id], routeID{namespace: id.namespace, ingress: id.ingress, service: id.service}
		where := ""
		switch {
		case reported[service]:
			continue
		case mostlyFail(r.requests, r.failures):
		case len(r.nodes) > 0:
			where = " on " + listNames(r.nodes)
		default:
			continue
		}
		if ready, err := dg.routeHasEndpoints(id); err != nil {
			return nil, err
		} else if !ready {
			continue
		}
		reported[service] = true
		key := state.Key{Kind: object.KindIngress, Namespace: id.namespace, Name: id.ingress}
		problems = append(problems, objectProblem(key, "requests/"+id.service, fmt.Sprintf(
			"ingress %[1]s/%[2]s: most recent requests for %[3]s%[4]s fail%[5]s, because the router gets no response from service %[6]s: "+
				`%[7]s; check the Service's targetPort, or run "skein -n %[1]s explain ingress/%[2]s"`,
			id.namespace, id.ingress, id.host, id.path, where, id.service, cmp.Or(r.cause, "the request failed"))))
	}
	return problems, nil
}

// recentOutcomes returns the routes that have recent requests, in a stable order.
func (s *routerSet) recentOutcomes() (ids []routeID, routes map[routeID]*routeOutcomes) {
	routes = map[routeID]*routeOutcomes{}
	for _, n := range s.nodes {
		for _, stats := range n.stats.Routes {
			if stats.RecentRequests == 0 {
				continue
			}
			id := routeID{stats.Namespace, stats.Ingress, stats.Service, stats.Host, stats.Path}
			r := routes[id]
			if r == nil {
				r = new(routeOutcomes)
				routes[id], ids = r, append(ids, id)
			}
			r.requests += stats.RecentRequests
			r.failures += stats.RecentFailures
			if mostlyFail(stats.RecentRequests, stats.RecentFailures) {
				r.nodes = append(r.nodes, n.node.Name)
			}
			if stats.RecentFailures > 0 && stats.LastErrorTime.After(r.causeTime) {
				r.cause, r.causeTime = stats.LastError, stats.LastErrorTime
			}
		}
	}
	return ids, routes
}

// routeHasEndpoints reports whether a route still exists and its Service has ready endpoints. A
// Service without them is reported with its Ingress or its workload.
func (dg *Diagnoser) routeHasEndpoints(id routeID) (bool, error) {
	site, _ := getObject[ingress.Site](dg, state.Key{Kind: object.KindSite, Name: ingress.SiteName(id.host)})
	svc, _ := getObject[corev1.Service](dg, state.Key{Kind: object.KindService, Namespace: id.namespace, Name: id.service})
	if site == nil || svc == nil || !slices.ContainsFunc(site.Spec.Rules, func(r route.Rule) bool {
		return r.Problem == "" && id == routeID{r.Namespace, r.Ingress, r.Service, id.host, r.Path}
	}) {
		return false, nil
	}
	n, err := dg.readyEndpoints(svc)
	return n > 0, err
}
