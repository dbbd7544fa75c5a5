package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// checkRules checks the rules of a target and their backends.
func (c *siteChecker) checkRules(t *siteTarget, rules []route.Rule) error {
	if len(rules) == 0 {
		addNoRule(t)
	}
	listed := map[bool]int{} // number of rules, keyed by whether they have a problem
	for i := range rules {
		rule := &rules[i]
		listed[rule.Problem != ""]++
		if listed[rule.Problem != ""] <= maxSameChecks {
			addRule(t, rule)
		}
	}
	for _, target := range ruleBackends(rules) {
		if err := c.checkService(t, target); err != nil {
			return err
		}
		if problem := routernet.PolicyProblem(c.Cfg.Consensus.Store(), c.Cfg.Cluster.Ranges, target.Namespace, target.Service, target.Port); problem != "" {
			t.add("policy", checkProblem, "%s", problem).Hint = fmt.Sprintf(`edit the policy with "skein -n %s edit networkpolicy NAME"`, target.Namespace)
		}
	}
	c.checkAuth(t, rules)
	return nil
}

func addNoRule(t *siteTarget) {
	var paths []string
	for _, rule := range t.site.Rules[:min(len(t.site.Rules), maxSameChecks)] {
		paths = append(paths, fmt.Sprintf("%s (%s%s)", rule.Path, rule.TypeText(), conditionText(&rule)))
	}
	check := t.add("rule", checkProblem, "no rule for %s matches %s, so the router responds with 404", route.HostText(t.site.Host), route.Clean(t.request.Path))
	if len(paths) > 0 {
		check.Details = []string{"The host's paths include " + strings.Join(paths, ", ") + "."}
	}
	if len(t.site.Rules) == 0 || t.site.Rules[0].Kind != route.KindIngress {
		check.Hint = `the check assumes a GET request without headers; run "skein get httproutes -A" to list the routes`
		return
	}
	check.Hint = fmt.Sprintf(`add a rule with "skein -n %s expose deploy/NAME --host %s --path PATH"`, t.site.Owner, quoteHost(t.Host))
}

func addRule(t *siteTarget, rule *route.Rule) {
	name := sites.RuleText(t.site.Host, rule)
	o := &rule.Options
	if rule.Type != route.Default {
		name += " (" + rule.TypeText() + ")"
	}
	if rule.Problem != "" {
		check := t.add("rule", checkProblem, "the rule for %s is unusable: %s", name, rule.Problem)
		check.Hint = fmt.Sprintf(`run "skein -n %[1]s describe %[2]s" to see the details, or "skein -n %[1]s edit %[2]s" to change the rule`,
			rule.Namespace, routingNoun(ruleOwner(rule))+"/"+rule.Ingress)
		return
	}
	if rule.Kind != route.KindIngress {
		addRouteRule(t, name, rule)
		return
	}
	if o.Redirect != nil {
		t.add("rule", checkOK, "%s redirects to %s", name, o.Redirect.URL)
		return
	}
	check := t.add("rule", checkOK, "%s goes to port %s of service %s", name, rule.Port, rule.Service)
	for _, option := range []struct {
		set  bool
		text string
	}{
		{!t.tls && o.RequiresHTTPS(), "Plain HTTP requests are redirected to HTTPS."},
		{len(o.AllowFrom)+len(o.DenyFrom) > 0, "The rule restricts client addresses; other clients get status 403."},
		{o.BasicAuth != nil, "The rule requires a password."},
		{o.Rewrite != "", "The path is rewritten to " + o.Rewrite},
	} {
		if option.set {
			check.Details = append(check.Details, option.text)
		}
	}
	if o.ForwardAuth != nil {
		check.Details = append(check.Details, "Each request must be admitted by "+o.ForwardAuth.URL)
	}
}

// checkService checks that the Service of a backend has a ready endpoint.
func (c *siteChecker) checkService(t *siteTarget, target route.Target) error {
	svc, _ := getObject[corev1.Service](c.Diagnoser, state.Key{Kind: object.KindService, Namespace: target.Namespace, Name: target.Service})
	if svc == nil {
		return nil // deleted since the rule was resolved
	}
	if paused, err := c.checkTrial(t, svc.Namespace); paused || err != nil {
		return err
	}

	b, err := c.sources.backendState(svc)
	switch {
	case err != nil:
		return err
	case b.ready > 0:
		t.add("service", checkOK, "%s has %s", svc.Name, backend.Plural(b.ready, "ready endpoint"))
		return c.checkListening(t, svc)
	case b.asleep != "":
		t.add("service", checkOK, "%s is sleeping; the next request starts it", b.asleep)
		return nil
	}
	check := t.add("service", checkProblem, "service %s has no ready endpoints", svc.Name)
	check.Hint = fmt.Sprintf(`for details, run "skein -n %s explain svc/%s"`, svc.Namespace, svc.Name)
	switch {
	case b.stopped != "":
		check.Summary += ": " + b.stopped + " has no Pods"
		check.Hint = fmt.Sprintf(`for details, run "skein -n %s explain %s"`, svc.Namespace, b.stopped)
	case b.misconfig != "":
		check.Summary += ": " + b.misconfig
	case b.unready == nil: // the endpoints lag behind the Pods
		check.Result = checkPending
	default:
		check.Summary += ": pod " + b.unready.Name + " is not ready"
		check.Hint = fmt.Sprintf(`for details, run "skein -n %s explain pod/%s"`, svc.Namespace, b.unready.Name)
		if !c.thorough { // the caller is waiting for a change
			check.Result = checkPending
		}
	}
	return nil
}

// backendState describes the Service behind a rule. If ready is 0, the first of the other fields
// that is set gives the reason.
type backendState struct {
	ready     int
	asleep    string      // the Service's workload, if the next request starts it
	stopped   string      // the Service's workload, if the workload has no Pods
	misconfig string      // why the Service cannot have endpoints
	unready   *corev1.Pod // the Pod in the worst state
}

func (p podSources) backendState(svc *corev1.Service) (b backendState, err error) {
	if b.ready, err = p.readyEndpoints(svc); b.ready > 0 || err != nil {
		return b, err
	}
	if len(svc.Spec.Selector) == 0 {
		b.misconfig, err = p.endpointProblem(svc)
		b.misconfig = cmp.Or(b.misconfig, "it has no selector, and its EndpointSlices have no ready address")
		return b, err
	}
	pods, err := p.PodsOfService(svc)
	if err != nil {
		return b, err
	}
	workloads, err := p.list(svc.Namespace)
	if err != nil {
		return b, err
	}
	pods = slices.DeleteFunc(pods, func(pod *corev1.Pod) bool { return pod.DeletionTimestamp != nil || core.PodFinished(pod) })
	if i := slices.IndexFunc(workloads, func(w podSource) bool { return w.asleep && networking.Selects(svc, w.labels) }); i >= 0 {
		b.asleep = workloads[i].name
		return b, nil
	}
	if i := slices.IndexFunc(workloads, func(w podSource) bool { return networking.Selects(svc, w.labels) }); i >= 0 && len(pods) == 0 {
		b.stopped = workloads[i].name
		return b, nil
	}
	mistakes, _, err := p.selectorProblems(svc)
	b.misconfig = strings.Join(mistakes, "; ")
	if len(pods) == 0 {
		b.misconfig = cmp.Or(b.misconfig, "its Pods have exited")
	}

	pods = slices.DeleteFunc(pods, core.PodReady)
	if len(pods) > 0 {
		b.unready = slices.MinFunc(pods, core.WorstFirst)
	}
	return b, err
}

// summarizeBackends adds to o the Services of an Ingress or a route that have no ready endpoints and
// no Pods that could provide one. Pods that exist but are not ready are reported with their
// workloads.
func (p podSources) summarizeBackends(o *Overview, key state.Key, rules []route.Rule) error {
	seen := map[string]bool{}
	for _, target := range ruleBackends(rules) {
		if seen[target.Service] || target.Namespace != key.Namespace {
			continue
		}
		seen[target.Service] = true
		svc, _ := getObject[corev1.Service](p.Diagnoser, state.Key{Kind: object.KindService, Namespace: key.Namespace, Name: target.Service})
		if svc == nil {
			continue
		}
		b, err := p.backendState(svc)
		prefix := fmt.Sprintf("%s: requests for service %s get status 503: ", routingName(key), svc.Name)
		switch {
		case err != nil:
			return err
		case p.isClosed(svc.Namespace): // its requests wait
		case b.stopped != "": // the workload may have been stopped on purpose
			o.Notes = append(o.Notes, prefix+b.stopped+" has no Pods")
		case b.misconfig != "" && !p.awaitsFirstStart(svc):
			o.add(objectProblem(key, "backend/"+svc.Name, prefix+b.misconfig).causedBy(objectProblem(object.KeyOf(svc), "selector", "").ID))
		}
	}
	return nil
}

func (dg *Diagnoser) readyEndpoints(svc *corev1.Service) (n int, err error) {
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindEndpointSlice, svc.Namespace, object.LabelIndex(object.LabelServiceName, svc.Name)) {
		slice, err := object.Shared[discoveryv1.EndpointSlice](row)
		if err != nil {
			return 0, err
		}
		for i := range slice.Endpoints {
			if ready := slice.Endpoints[i].Conditions.Ready; ready == nil || *ready {
				n++
			}
		}
	}
	return n, nil
}
