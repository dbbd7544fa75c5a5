package diagnose

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/routestats"
)

const (
	// An outage is reported once it has lasted for minOutage and has had minOutageRequests.
	minOutage         = time.Minute
	minOutageRequests = 10
	// An outage ends when minRecoveryRequests have had at most one failure in recoveryRatio, or when
	// no step has mostly failed for outageTimeout.
	minRecoveryRequests = 5
	recoveryRatio       = 5
	outageTimeout       = time.Minute
)

// An outage is a period, up to the present, in which a route's requests have mostly failed.
type outage struct {
	duration           time.Duration // limited by the length of a routestats.History
	requests, failures int
}

// currentOutage returns the outage with which a history ends, if there is one.
//
// Each step counts equally, whatever its number of requests. Otherwise a burst of failures would
// outweigh the minutes after it, and a busy minute would hide the failures that follow it.
func currentOutage(h routestats.History) (_ outage, found bool) {
	var (
		total, longest outage
		newest, oldest = -1, -1 // the ages of the outage's first and last failing steps
		score, best    int      // failing steps minus other steps that have requests
	)
	for age := range routestats.HistorySteps {
		requests, failures := h.At(age)
		if requests == 0 {
			continue
		}

		total.requests += requests
		total.failures += failures
		recovered := total.requests >= minRecoveryRequests && recoveryRatio*total.failures <= total.requests
		if recovered {
			break
		}
		if 2*failures <= requests {
			score--
			continue
		}

		if newest < 0 {
			newest = age
		}
		score++
		if score > best {
			best = score
			oldest = age
			longest = total
		}
	}

	lasted := time.Duration(oldest-newest) * routestats.HistoryStep
	quiet := time.Duration(newest) * routestats.HistoryStep
	longest.duration = time.Duration(oldest) * routestats.HistoryStep
	certain := longest.requests >= minOutageRequests && mostlyFail(longest.requests, longest.failures)
	return longest, certain && lasted >= minOutage && quiet < outageTimeout
}

// histories returns the sum of each route's histories on all nodes, and the routes in a stable order.
func (s *routerSet) histories() (ids []routeID, routes map[routeID]routestats.History) {
	routes = map[routeID]routestats.History{}
	for _, n := range s.nodes {
		for i := range n.stats.Routes {
			stats := &n.stats.Routes[i]
			id := routeOf(stats)
			sum, known := routes[id]
			if !known {
				ids = append(ids, id)
			}
			routes[id] = sum.Plus(stats.History)
		}
	}
	return ids, routes
}

// addSiteErrors reports the routes whose requests have mostly got a 5xx status for a minute, whether
// the router or the application sent it. It reports one route for each Service of an object for
// which visible returns true. o must already have the problems of the workloads.
func (dg *Diagnoser) addSiteErrors(o *Overview, set *routerSet, visible func(owner state.Key) bool) error {
	ids, histories := set.histories()
	reported := map[routeID]bool{}
	for _, id := range ids {
		service := routeID{owner: id.owner, backend: id.backend}
		current, found := currentOutage(o.sinceOpening(id.backend.Namespace, histories[id], dg.Cfg.Now()))
		failing := current.requests >= minOutageRequests && mostlyFail(current.requests, current.failures)
		if !failing || reported[service] || !dg.reportsErrors(id) || !visible(id.owner) {
			continue
		}
		reported[service] = found

		name := serviceName(id.backend, id.owner.Namespace)
		text := fmt.Sprintf("%s: requests for %s%s are failing: %d of %d for service %s got a 5xx status in the last %s",
			routingName(id.owner), id.host, id.path, current.failures, current.requests, name, FormatDuration(current.duration))
		p := objectProblem(id.owner, "errors/"+name, text)
		p.Since = dg.Cfg.Now().Truncate(routestats.HistoryStep).Add(-current.duration)
		p.Sustained = true
		if err := dg.attributeSiteErrors(o, &p, id); err != nil {
			return err
		}
		if found {
			o.add(p)
		} else {
			o.EarlyProblems = append(o.EarlyProblems, p)
		}
	}
	return nil
}

// attributeSiteErrors sets the causes and the remedy of a route's outage. An outage that another
// problem explains sends no notification of its own.
func (dg *Diagnoser) attributeSiteErrors(o *Overview, p *Problem, id routeID) error {
	name := serviceName(id.backend, id.owner.Namespace)
	for _, topic := range []string{"requests/" + name, "backend/" + name, "authentication"} {
		p.causes = append(p.causes, objectProblem(id.owner, topic, "").ID)
	}

	svc, _ := getObject[corev1.Service](dg, state.Key{Kind: object.KindService, Namespace: id.backend.Namespace, Name: id.backend.Service})
	if svc == nil {
		return nil
	}
	ready, err := dg.readyEndpoints(svc)
	if err != nil {
		return err
	}
	workloads, err := dg.newPodSources().list(svc.Namespace)
	if err != nil {
		return err
	}

	for _, workload := range workloads {
		if !workload.serves || len(svc.Spec.Selector) == 0 || !networking.Selects(svc, workload.labels) {
			continue
		}
		p.causes = append(p.causes, svc.Namespace+"/"+workload.name+":listening")
		if ready > 0 && svc.Namespace == id.owner.Namespace {
			p.Remedy = "skein logs " + workload.name + " -n " + svc.Namespace + " --tail 50"
			return nil
		}

		unavailable := svc.Namespace + "/" + workload.name + ":unavailable"
		if ready == 0 && o.hasLasting(unavailable) {
			p.causes = append(p.causes, unavailable)
		}
	}
	return nil
}
