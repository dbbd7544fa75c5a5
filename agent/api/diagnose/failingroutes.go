package diagnose

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/network/routestats"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// failingRoutesTimeout bounds the delay that unresponsive nodes add to the overview.
	failingRoutesTimeout = 500 * time.Millisecond
	minRouteFailures     = 3
)

// A routeID identifies one backend of a rule.
type routeID struct {
	owner       state.Key    // an Ingress or a route
	backend     route.Target // without a port
	scope, host string
	path        string
}

func routeOf(stats *routestats.Route) routeID {
	scope, host := sites.SplitHostKey(stats.Host)
	return routeID{
		owner:   state.Key{Kind: gateway.RowKind(stats.Kind), Namespace: stats.Namespace, Name: stats.Ingress},
		backend: route.Target{Namespace: cmp.Or(stats.ServiceNamespace, stats.Namespace), Service: stats.Service},
		scope:   scope, host: host, path: stats.Path,
	}
}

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

// recentRequests returns the counters of the routers that respond in time.
func (dg *Diagnoser) recentRequests(ctx context.Context) (*routerSet, error) {
	if len(dg.Cfg.Consensus.Store().List(object.KindSite, "", "")) == 0 {
		return &routerSet{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, failingRoutesTimeout)
	defer cancel()
	health := dg.Cfg.Peers.Health()
	return dg.queryRoutersIf(ctx, &skeinv1.RouterStatusRequest{Stats: true}, func(node string) bool {
		return cmp.Or(health[node].State, "alive") == "alive"
	})
}

// addFailingRoutes reports the routes whose requests fail.
func (dg *Diagnoser) addFailingRoutes(ctx context.Context, o *Overview) error {
	set, err := dg.recentRequests(ctx)
	if err != nil {
		return err
	}
	o.routers = *set

	unanswered, err := dg.unansweredRoutes(set)
	if err != nil {
		return err
	}
	o.add(unanswered...)
	return dg.addSiteErrors(o, set, func(state.Key) bool { return true })
}

// unansweredRoutes describes the routes whose recent requests mostly got no response from a Service
// that has ready endpoints. It reports one route for each Service of an Ingress, an
// HTTPRoute or a GRPCRoute.
func (dg *Diagnoser) unansweredRoutes(set *routerSet) ([]Problem, error) {
	ids, routes := set.recentOutcomes()
	problems := set.authProblems()
	reported := map[routeID]bool{}
	for _, id := range ids {
		r := routes[id]
		service := routeID{owner: id.owner, backend: id.backend}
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
		key := id.owner
		name := serviceName(id.backend, id.owner.Namespace)
		problems = append(problems, objectProblem(key, "requests/"+name, fmt.Sprintf(
			"%s: most recent requests for %s%s fail%s, because the router gets no response from service %s: "+
				`%s; check the Service's targetPort, or run "skein -n %s explain %s/%s"`,
			routingName(key), id.host, id.path, where, name, cmp.Or(r.cause, "the request failed"), key.Namespace, routingNoun(key), key.Name)))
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
			id := routeOf(&stats)
			r := routes[id]
			if r == nil {
				r = new(routeOutcomes)
				routes[id] = r
				ids = append(ids, id)
			}
			r.requests += stats.RecentRequests
			r.failures += stats.RecentFailures
			if mostlyFail(stats.RecentRequests, stats.RecentFailures) {
				r.nodes = append(r.nodes, n.node.Name)
			}
			if stats.RecentFailures > 0 && stats.LastErrorTime.After(r.causeTime) {
				r.cause = stats.LastError
				r.causeTime = stats.LastErrorTime
			}
		}
	}
	return ids, routes
}

// routeHasEndpoints reports whether a route's errors are reported and its Service has ready
// endpoints. A Service without them is reported with its Ingress or its workload.
func (dg *Diagnoser) routeHasEndpoints(id routeID) (bool, error) {
	svc, _ := getObject[corev1.Service](dg, state.Key{Kind: object.KindService, Namespace: id.backend.Namespace, Name: id.backend.Service})
	if svc == nil || !dg.reportsErrors(id) {
		return false, nil
	}
	n, err := dg.readyEndpoints(svc)
	return n > 0, err
}

// reportsErrors reports whether the failed requests of a route are a problem. They are not if the
// route was removed or its owner has opted out. A rule that the router cannot serve is reported
// with its owner.
func (dg *Diagnoser) reportsErrors(id routeID) bool {
	site, _ := getObject[ingress.Site](dg, state.Key{Kind: object.KindSite, Name: ingress.ScopedSiteName(id.scope, id.host)})
	if site == nil || !slices.ContainsFunc(site.Spec.Rules, func(r route.Rule) bool {
		return r.Problem == "" && ruleOwner(&r) == id.owner && r.Path == id.path && slices.ContainsFunc(sites.Shares(&r), func(s route.Share) bool {
			return s.Namespace == id.backend.Namespace && s.Service == id.backend.Service
		})
	}) {
		return false
	}

	row, exists := dg.Cfg.Consensus.Store().Get(id.owner)
	var owner metav1.PartialObjectMetadata
	if !exists || json.Unmarshal(row.Body, &owner) != nil {
		return true // a node's local state has no Ingresses
	}
	return owner.Annotations[ingress.AnnotationReportErrors] != "false"
}
