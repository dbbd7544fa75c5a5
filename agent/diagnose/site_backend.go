package diagnose

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/routernet"
	"github.com/skein-dev/skein/agent/sites"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/route"
)

// checkRules checks the rules of a target and their backends.
func (c *siteChecker) checkRules(t *siteTarget, rules []route.Rule) error {
	if len(rules) == 0 {
		addNoRule(t)
	}
	var backends []*route.Rule
	listed := map[bool]int{} // by whether the rule has a problem
	for i := range rules {
		rule := &rules[i]
		if listed[rule.Problem != ""]++; listed[rule.Problem != ""] <= maxSameChecks {
			addRule(t, rule)
		}
		sameBackend := func(other *route.Rule) bool { return other.Service == rule.Service && other.Port == rule.Port }
		if rule.Problem == "" && rule.Options.Redirect == nil && !slices.ContainsFunc(backends, sameBackend) {
			backends = append(backends, rule)
		}
	}
	for _, rule := range backends {
		if err := c.checkService(t, rule); err != nil {
			return err
		}
		if problem := routernet.PolicyProblem(c.Cfg.Consensus.Store(), rule.Namespace, rule.Service, rule.Port); problem != "" {
			t.add("policy", checkProblem, "%s", problem).Hint = fmt.Sprintf(`edit it with "skein -n %s edit networkpolicy NAME"`, rule.Namespace)
		}
	}
	return nil
}

func addNoRule(t *siteTarget) {
	var paths []string
	for _, rule := range t.site.Rules[:min(len(t.site.Rules), maxSameChecks)] {
		paths = append(paths, fmt.Sprintf("%s (%s)", rule.Path, rule.Type))
	}
	check := t.add("rule", checkProblem, "no rule of %s matches %s, so the router responds with 404", sites.HostText(t.site.Host), route.Clean(t.path))
	if len(paths) > 0 {
		check.Details = []string{"Its paths include " + strings.Join(paths, ", ") + "."}
	}
	check.Hint = fmt.Sprintf(`add one with "skein -n %s expose deploy/NAME --host %s --path PATH"`, t.site.Owner, quoteHost(t.Host))
}

func addRule(t *siteTarget, rule *route.Rule) {
	name, o := sites.RuleText(t.site.Host, rule), &rule.Options
	if rule.Type != route.Default {
		name += " (" + string(rule.Type) + ")"
	}
	if rule.Problem != "" {
		check := t.add("rule", checkProblem, "the rule for %s is unusable: %s", name, rule.Problem)
		check.Hint = fmt.Sprintf(`"skein -n %[1]s describe ingress/%[2]s" shows the details, and "skein -n %[1]s edit ingress/%[2]s" changes it`,
			rule.Namespace, rule.Ingress)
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
		{!t.tls && (o.RedirectToHTTPS || o.ForceHTTPS), "Plain HTTP requests are redirected to HTTPS."},
		{len(o.AllowFrom)+len(o.DenyFrom) > 0, "It restricts client addresses; other clients get status 403."},
		{o.BasicAuth != nil, "It requires a password."},
		{o.Rewrite != "", "The path is rewritten to " + o.Rewrite},
	} {
		if option.set {
			check.Details = append(check.Details, option.text)
		}
	}
}

// checkService checks that the Service of a rule has a ready endpoint.
func (c *siteChecker) checkService(t *siteTarget, rule *route.Rule) error {
	svc, _ := getObject[corev1.Service](c.Diagnoser, state.Key{Kind: object.KindService, Namespace: rule.Namespace, Name: rule.Service})
	if svc == nil {
		return nil // deleted since the rule was resolved
	}
	ready, err := c.readyEndpoints(svc)
	if err != nil {
		return err
	}
	if ready > 0 {
		t.add("service", checkOK, "%s has %s", svc.Name, backend.Plural(ready, "ready endpoint"))
		return nil
	}
	progress, err := c.serviceProgress(svc)
	if err != nil {
		return err
	}
	pods, err := c.PodsOfService(svc)
	if err != nil {
		return err
	}
	causes, _, err := c.newPodSources().selectorProblems(svc)
	if err != nil {
		return err
	}
	if cause, err := c.endpointProblem(svc); err != nil {
		return err
	} else if cause != "" {
		causes = append(causes, cause)
	}
	check := t.add("service", checkProblem, "service %s has no ready endpoints", svc.Name)
	check.Hint = fmt.Sprintf(`run "skein -n %s explain svc/%s"`, svc.Namespace, svc.Name)
	switch {
	case len(causes) > 0:
		check.Summary += ": " + strings.Join(causes, "; ")
	case len(svc.Spec.Selector) == 0:
	case !slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return p.DeletionTimestamp == nil && !core.PodFinished(p) }):
		check.Summary += ": its workload has no Pods"
	case len(progress.unready) == 0: // the endpoints lag behind the Pods
		check.Result = checkPending
	default:
		pod := progress.unready[0]
		check.Summary += ": pod " + pod.Name + " is not ready"
		check.Hint = fmt.Sprintf(`run "skein -n %s explain pod/%s"`, pod.Namespace, pod.Name)
		if !c.thorough { // the caller is waiting for a change
			check.Result = checkPending
		}
	}
	return nil
}

func (dg *Diagnoser) readyEndpoints(svc *corev1.Service) (n int, err error) {
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindEndpointSlice, svc.Namespace, object.LabelIndex(object.LabelServiceName, svc.Name)) {
		slice, err := object.Decode[discoveryv1.EndpointSlice](row)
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
