package diagnose

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Limits on a single call of CheckSites.
const (
	maxURLLength      = 8 << 10
	maxSiteIngresses  = 100
	maxSiteReports    = 500 // the most hosts that an Ingress can have
	maxThoroughReport = 20
	siteLookupTimeout = 2 * time.Second
)

// The results of a check, from best to worst.
const (
	checkOK      = skeinv1.SiteCheck_RESULT_OK
	checkWarning = skeinv1.SiteCheck_RESULT_WARNING
	checkPending = skeinv1.SiteCheck_RESULT_PENDING
	checkProblem = skeinv1.SiteCheck_RESULT_PROBLEM
)

// A siteChecker holds the state that is shared by the reports of one CheckSites call.
type siteChecker struct {
	*Diagnoser
	resolver *sites.Resolver
	sources  podSources
	routers  *routerSet
	thorough bool
	reports  map[state.Key]sites.Report
	gateways map[state.Key]*gateway.Report // nil until first used
	plans    map[string]zonePlan           // by zone
}

// A siteTarget is a host to check, together with the report that is being built for it.
type siteTarget struct {
	*skeinv1.SiteReport
	tls     bool
	request route.Request     // unset if the target is an Ingress
	site    *ingress.SiteSpec // the Site that receives the requests; nil if there is none
	// ingress is the Ingress whose rules are checked. It is unset if the target is a URL.
	ingress state.Key
	// owner is the Ingress or the route whose rule matches a URL.
	owner state.Key
	// gateway is set instead of site if the URL refers to a port that a Gateway does not share.
	gateway *gateway.Gateway
	// version is the log index that a router must have applied to serve the host as reported.
	version uint64
}

func (t *siteTarget) add(about string, result skeinv1.SiteCheck_Result, format string, args ...any) *skeinv1.SiteCheck {
	check := &skeinv1.SiteCheck{About: about, Result: result, Summary: fmt.Sprintf(format, args...)}
	t.Checks = append(t.Checks, check)
	return check
}

// requireIngress returns an error if this node cannot report on Ingresses.
func (dg *Diagnoser) requireIngress() error {
	return dg.CheckReplicaKind(*object.KindsByName[object.KindIngress])
}

// CheckSites reports on a URL, or on the hosts of Ingresses. The caller must set AgeMs.
func (dg *Diagnoser) CheckSites(ctx context.Context, req *skeinv1.CheckSitesRequest) (*skeinv1.CheckSitesResponse, error) {
	if err := dg.requireIngress(); err != nil {
		return nil, err
	}
	c := &siteChecker{
		Diagnoser: dg, resolver: dg.siteResolver(),
		sources: dg.newPodSources(), thorough: req.GetThorough(), reports: map[state.Key]sites.Report{}, plans: map[string]zonePlan{},
	}
	targets, err := c.targets(req)
	resp := &skeinv1.CheckSitesResponse{}
	if err != nil || len(targets) == 0 {
		return resp, err
	}
	limit := maxSiteReports
	if c.thorough {
		limit = maxThoroughReport
	}
	if len(targets) > limit {
		targets, resp.Omitted = targets[:limit], int32(len(targets)-limit)
	}
	var lookups sync.WaitGroup
	for _, t := range targets {
		if c.thorough && t.site != nil {
			lookups.Go(func() { t.Resolved = dg.resolveName(ctx, t.Host) })
		}
	}
	c.routers, err = dg.queryRouters(ctx, &skeinv1.RouterStatusRequest{Stats: c.thorough})
	lookups.Wait()
	if err != nil {
		return nil, err
	}
	resp.Addresses, resp.NodeAddresses = c.routers.addresses()
	for _, t := range targets {
		if err := c.check(t); err != nil {
			return nil, err
		}
		c.checkRecords(t, resp)
		resp.Sites = append(resp.Sites, t.SiteReport)
	}
	if req.GetPages() && dg.Inspector != nil {
		c.checkPages(ctx, targets)
	}
	return resp, nil
}

// resolveName returns the addresses of a host as this node resolves them, or nil.
func (dg *Diagnoser) resolveName(ctx context.Context, host string) (out []string) {
	if _, err := netip.ParseAddr(host); err == nil || dg.Cfg.LookupIP == nil || host == route.AnyHost || host[0] == '*' ||
		strings.HasSuffix("."+host, ".localhost") {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, siteLookupTimeout)
	defer cancel()
	addrs, _ := dg.Cfg.LookupIP(ctx, "ip", host+".") // errors are ignored: only the client's DNS results decide whether the site works
	for i := range addrs {
		addrs[i] = addrs[i].Unmap()
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	for _, addr := range slices.Compact(addrs) {
		out = append(out, addr.String())
	}
	return out
}

func (c *siteChecker) targets(req *skeinv1.CheckSitesRequest) (targets []*siteTarget, err error) {
	if req.GetUrl() != "" {
		t, err := c.urlTarget(req.GetUrl())
		return []*siteTarget{t}, err
	}
	if len(req.GetIngresses()) > maxSiteIngresses || len(req.GetHosts()) > maxSiteReports {
		return nil, backend.BadRequest("at most %d Ingresses and %d hosts can be checked at once", maxSiteIngresses, maxSiteReports)
	}
	for _, ref := range req.GetIngresses() {
		row, _, err := c.Row(&skeinv1.ObjectRef{Kind: object.KindIngress, Namespace: ref.GetNamespace(), Name: ref.GetName()})
		if err != nil {
			return nil, err
		}
		for _, h := range c.report(row.Key).Hosts {
			if len(req.GetHosts()) == 0 || slices.Contains(req.GetHosts(), h.Name) {
				targets = append(targets, ingressTarget(row.Key, h))
			}
		}
	}
	return targets, nil
}

func (c *siteChecker) report(key state.Key) sites.Report {
	if _, ok := c.reports[key]; !ok {
		c.reports[key] = c.resolver.Check(key)
	}
	return c.reports[key]
}

func (c *siteChecker) urlTarget(text string) (*siteTarget, error) {
	u, err := url.Parse(text)
	if err != nil || len(text) > maxURLLength || u.Scheme != "http" && u.Scheme != "https" || route.HostName(u.Host) == "" {
		return nil, backend.BadRequest("%q: expected a URL such as https://shop.example.com/path", schema.Clip(text))
	}
	t := &siteTarget{
		SiteReport: &skeinv1.SiteReport{Url: text, Host: strings.Trim(route.HostName(u.Host), "[]")},
		tls:        u.Scheme == "https",
	}
	t.request = route.Request{Path: cmp.Or(u.Path, "/"), Method: http.MethodGet, Host: u.Host, RawQuery: u.RawQuery, TLS: t.tls}
	for host, deep := range route.Hosts(t.Host) {
		if site, _ := c.resolver.Site(host); site != nil && (!deep || site.AnyDepth) {
			t.site = site
			t.request.Deep = deep
			break
		}
	}
	standard := map[bool]string{false: "80", true: "443"}[t.tls]
	if port := cmp.Or(u.Port(), standard); port != standard || t.site == nil {
		t.gateway = c.gatewayWithOwnPort(t.Host, port)
		if t.gateway != nil {
			t.site = nil
		}
	}
	return t, nil
}

// hostCandidates returns the hosts whose rules can match a name, in the router's order.
func hostCandidates(name string) []string {
	if wildcard := ingress.Wildcard(name); wildcard != "" {
		return []string{name, wildcard, route.AnyHost}
	}
	return []string{name, route.AnyHost}
}

func ingressTarget(key state.Key, h sites.HostReport) *siteTarget {
	t := &siteTarget{SiteReport: &skeinv1.SiteReport{Host: h.Name}, site: h.Site, ingress: key}
	u := url.URL{Scheme: "http", Host: cmp.Or(h.Name, "*")}
	t.tls = h.Site != nil && (h.Site.Secret != "" || h.Site.Issuer != "")
	if t.tls {
		u.Scheme = "https"
	}
	for _, rule := range h.Rules { // the shortest path is the most likely entry page
		path := cmp.Or(rule.Path, "/")
		if rule.Type != route.Regexp && (u.Path == "" || len(path) < len(u.Path)) {
			u.Path = path
		}
	}
	if u.Path == "/" {
		u.Path = ""
	}
	t.Url = u.String()
	return t
}

// check completes the report of a target.
func (c *siteChecker) check(t *siteTarget) error {
	rules := c.checkHost(t)
	if t.site != nil {
		if err := c.checkRules(t, rules); err != nil {
			return err
		}
		if err := c.checkCertificate(t); err != nil {
			return err
		}
		c.routers.checkTraffic(t, rules, c.Cfg.Now())
		// The port check comes first in the report. It runs last because it needs t.version, which
		// the other checks set.
		others := t.Checks
		t.Checks = nil
		c.routers.checkPorts(t, c.thorough)
		t.Checks = append(t.Checks, others...)
	}
	return nil
}

// checkHost checks the class and the ownership of a host, and returns the rules that apply to the
// target.
func (c *siteChecker) checkHost(t *siteTarget) []route.Rule {
	if t.ingress.Name != "" {
		report := c.report(t.ingress)
		if t.site == nil {
			c.addUnused(t, t.ingress, t.Host, checkProblem)
			return nil
		}
		c.addOwner(t, t.ingress)
		return report.Hosts[slices.IndexFunc(report.Hosts, func(h sites.HostReport) bool { return h.Name == t.Host })].Rules
	}
	if t.gateway != nil {
		addOwnPort(t)
		return nil
	}
	var rules []route.Rule
	if t.site != nil {
		if i := route.NewMatcher(t.site.Rules).MatchRequest(&t.request); i >= 0 {
			rules = t.site.Rules[i : i+1]
		}
	}
	result := checkProblem
	if len(rules) > 0 {
		result = checkWarning
		t.owner = ruleOwner(&rules[0])
		c.addOwner(t, t.owner)
	}
	// The user may expect an Ingress that is not being served, so report those too.
	for _, host := range hostCandidates(t.Host) {
		for _, row := range c.Cfg.Consensus.Store().List(object.KindIngress, "", ingress.HostIndex(host)) {
			unused := slices.ContainsFunc(c.report(row.Key).Hosts, func(h sites.HostReport) bool { return h.Name == host && h.Site == nil })
			if unused && len(t.Checks) < maxSameChecks {
				c.addUnused(t, row.Key, host, result)
			}
		}
		if t.site != nil && t.site.Host == host {
			break
		}
	}
	c.addGatewayProblems(t, result)
	if t.site == nil && len(t.Checks) == 0 {
		c.addUnknownHost(t)
	}
	return rules
}

// maxSameChecks is the maximum number of checks of one kind in a report.
const maxSameChecks = 10

func (c *siteChecker) addUnknownHost(t *siteTarget) {
	check := t.add("host", checkProblem, "no Ingress has a rule for %s", t.Host)
	if len(c.resolver.Gateways().Gateways) > 0 {
		check.Summary = "no Ingress or route has a rule for " + t.Host
	}
	var known []string
	for _, row := range c.Cfg.Consensus.Store().List(object.KindSite, "", "") {
		if !ingress.IsScoped(row.Key.Name) {
			known = append(known, row.Key.Name)
		}
	}
	if _, err := netip.ParseAddr(t.Host); err == nil {
		check.Hint = `run "skein get ingresses -A" to list the available hosts`
	} else if near := schema.NearestName(t.Host, known); near != "" && near[0] != '_' {
		check.Hint = "did you mean " + near + "?"
	} else {
		check.Hint = fmt.Sprintf(`run "skein expose deploy/NAME --host %s" to serve this host`, t.Host)
	}
}

// addOwner reports the Ingress or the route that serves a target, and whether the leader has
// stored its Site.
func (c *siteChecker) addOwner(t *siteTarget, key state.Key) {
	check := t.add("host", checkOK, "%s serves %s", routingName(key), route.HostText(t.site.Host))
	var issues []sites.Issue
	if key.Kind == object.KindIngress {
		issues = c.report(key).Issues
	} else {
		issues = c.gatewayIssues(key)
	}
	for _, issue := range issues {
		if issue.Level == sites.Info && issue.Reason != sites.ReasonHostConflict && issue.Reason != sites.ReasonInvalidTLSSecret {
			check.Details = append(check.Details, "Note: "+issue.Message)
		}
	}
	if key.Kind == object.KindIngress {
		c.addUnusedSecret(t, key, check)
	}
	stored, version := getObject[ingress.Site](c.Diagnoser, state.Key{Kind: object.KindSite, Name: ingress.SiteName(t.site.Host)})
	t.version = version
	if stored == nil || !sameJSON(&stored.Spec, t.site) {
		t.add("host", checkPending, "the leader has not applied the latest change yet")
	}
}

// addUnusedSecret reports a TLS Secret that the router does not use for the target's host. This is
// only a note on the check of the host if the Ingress was written for cert-manager, because charts
// often create a placeholder for that Secret.
func (c *siteChecker) addUnusedSecret(t *siteTarget, key state.Key, host *skeinv1.SiteCheck) {
	ing, _ := getObject[networkingv1.Ingress](c.Diagnoser, key)
	for _, h := range c.report(key).Hosts {
		for _, issue := range h.Issues {
			switch {
			case h.Name != t.site.Host || issue.Level != sites.Info || issue.Reason != sites.ReasonInvalidTLSSecret:
			case ing == nil || ing.Annotations[ingress.AnnotationTLS] == "":
				host.Details = append(host.Details, "Note: "+issue.Message)
			default:
				t.add("certificate", checkWarning, "%s", issue.Message).Hint = fmt.Sprintf(
					`correct the Secret, or name another one with "skein -n %s edit ingress/%s"`, key.Namespace, key.Name)
			}
		}
	}
}

func sameJSON(a, b any) bool {
	x, errX := json.Marshal(a)
	y, errY := json.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// addUnused reports why the rules of an Ingress for a host are not used.
func (c *siteChecker) addUnused(t *siteTarget, key state.Key, host string, result skeinv1.SiteCheck_Result) {
	name := "ingress " + key.Namespace + "/" + key.Name
	if report := c.report(key); !report.Accepted {
		check := t.add("host", result, "%s: %s", name, report.Issues[0].Message)
		check.Hint = fmt.Sprintf(`change its class with "skein -n %s edit ingress/%s"`, key.Namespace, key.Name)
		return
	}
	owner := "another namespace"
	for _, candidate := range []string{host, ingress.Wildcard(host)} {
		if site, _ := c.resolver.Site(candidate); site != nil && site.Owner != key.Namespace {
			owner = "namespace " + site.Owner
			break
		}
	}
	check := t.add("host", result, "%s is not used, because %s claimed %s first", name, owner, route.HostText(host))
	check.Hint = c.resolver.ConflictRemedy(key, host)
}

// quoteHost quotes a host for a shell.
func quoteHost(host string) string {
	if host == route.AnyHost || host[0] == '*' {
		return "'" + host + "'"
	}
	return host
}

// getObject returns a stored object and its version. It returns nil if the object is missing or
// cannot be decoded. "skein get" reports decoding errors.
func getObject[T any](dg *Diagnoser, key state.Key) (*T, uint64) {
	if row, ok := dg.Cfg.Consensus.Store().Get(key); ok {
		if obj, err := object.Shared[T](row); err == nil {
			return obj, row.Version
		}
	}
	return nil, 0
}
