package diagnose

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// minFailures is the number of consecutive failures at which a backend that has responded
	// before counts as failing.
	minFailures = 3
	// statusQueryTimeout limits how long an unreachable router can delay the cluster's status.
	statusQueryTimeout = time.Second
)

// addFailingBackends adds to o the Ingresses whose Pods are ready but do not respond, for example
// because the port or the protocol is wrong. Only the routers' counters show this.
func (dg *Diagnoser) addFailingBackends(ctx context.Context, o *Overview) error {
	if len(dg.Cfg.Consensus.Store().List(object.KindSite, "", "")) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, statusQueryTimeout)
	defer cancel()
	routers, err := dg.queryRouters(ctx, &skeinv1.RouterStatusRequest{Stats: true})
	if err == nil {
		o.Problems = append(o.Problems, routers.failingBackends(dg.Cfg.Now())...)
	}
	return err
}

// failingBackends describes each Service of an Ingress for which a rule's most recent requests,
// across all nodes, got no response.
func (s *routerSet) failingBackends(now time.Time) []string {
	type backendKey struct{ namespace, ingress, service string }
	type ruleKey struct {
		backendKey
		host, path string
	}
	type history struct {
		responded, failed time.Time
		failures          uint64
		text              string
	}
	rules := map[ruleKey]history{}
	for _, r := range s.nodes {
		for _, stats := range r.stats.Routes {
			key := ruleKey{backendKey{stats.Namespace, stats.Ingress, stats.Service}, stats.Host, stats.Path}
			h := rules[key]
			if stats.LastResponseTime.After(h.responded) {
				h.responded = stats.LastResponseTime
			}
			if stats.Failures > 0 && now.Sub(stats.LastErrorTime) < recentTraffic {
				h.failures += stats.Failures
				if stats.LastErrorTime.After(h.failed) {
					h.failed, h.text = stats.LastErrorTime, stats.LastError
				}
			}
			rules[key] = h
		}
	}
	failing := map[backendKey]history{}
	for key, h := range rules {
		if h.failed.After(h.responded) && (h.failures >= minFailures || h.responded.IsZero()) && h.failed.After(failing[key.backendKey].failed) {
			failing[key.backendKey] = h
		}
	}
	var problems []string
	for key, h := range failing {
		problems = append(problems, fmt.Sprintf(
			`ingress %[1]s/%[2]s: requests for service %[3]s get no response, most recently %[4]s ago: %[5]s; run "skein -n %[1]s explain ingress/%[2]s"`,
			key.namespace, key.ingress, key.service, kind.FormatDuration(now.Sub(h.failed)), h.text))
	}
	slices.Sort(problems)
	return problems
}
