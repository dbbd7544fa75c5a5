package inspection

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// maxPages limits the requests for a project with very many routes, and the size of its History.
const maxPages = 32

// A site is a host with the rules that the router applies to it.
type site struct {
	spec      *ingress.SiteSpec
	matcher   *route.Matcher
	endpoints [][]endpoint // for each rule, those in the project
}

type endpoint struct {
	pod  *corev1.Pod
	port int32
}

// A hop is the way of one request. It has no endpoints unless the project serves the URL.
type hop struct {
	url       *url.URL
	rule      *route.Rule
	endpoints []endpoint
}

// A frontPage is the shortest path of a rule.
type frontPage struct {
	hop
	site    *site
	address string // see release.Page

	direct       bool          // it is that of a port that skein's router does not serve
	tls          bool          // on that port
	probeTimeout time.Duration // set if the port's protocol is unknown
}

// frontPages returns the front pages that a project's running Pods serve, shortest path first.
func (s *Server) frontPages(namespace string, query release.PageQuery) (pages []frontPage, _ error) {
	pods, err := s.runningPods(namespace)
	if err != nil {
		return nil, err
	}
	sites, err := s.sitesOf(namespace, pods)
	if err != nil {
		return nil, err
	}

	seen := map[url.URL]bool{}
	for _, site := range sites {
		for i := range site.spec.Rules {
			first := site.resolve(site.frontURL(&site.spec.Rules[i]))
			if len(first.endpoints) > 0 && !seen[*first.url] {
				seen[*first.url] = true
				pages = append(pages, frontPage{hop: first, site: site, address: first.url.Host + first.url.Path})
			}
		}
	}
	slices.SortStableFunc(pages, func(a, b frontPage) int { return cmp.Compare(len(a.url.Path), len(b.url.Path)) })
	if query.Detailed {
		pages = append(pages, listeningPages(pods, pages, query)...)
	} else {
		pages = append(pages, publishedPages(pods, pages)...)
	}
	return pages[:min(len(pages), maxPages)], nil
}

// sitesOf returns the hosts of a namespace's Ingresses, sorted by name.
func (s *Server) sitesOf(namespace string, pods []*corev1.Pod) (sites []*site, _ error) {
	store := s.Cfg.Consensus.Store()

	var hosts []string
	for _, row := range store.List(object.KindIngress, namespace, "") {
		ing, err := object.Decode[networkingv1.Ingress](row)
		if err != nil {
			return nil, err
		}
		for _, rule := range ing.Spec.Rules {
			hosts = append(hosts, route.HostName(rule.Host))
		}
	}
	slices.Sort(hosts)

	for _, host := range slices.Compact(hosts) {
		row, exists := store.Get(state.Key{Kind: object.KindSite, Name: ingress.SiteName(host)})
		if !exists {
			continue
		}
		stored, err := object.Decode[ingress.Site](row)
		if err != nil {
			return nil, err
		}

		site := &site{spec: &stored.Spec, matcher: route.NewMatcher(stored.Spec.Rules)}
		for i := range stored.Spec.Rules {
			endpoints, err := endpointsOf(store, &stored.Spec.Rules[i], pods)
			if err != nil {
				return nil, err
			}
			site.endpoints = append(site.endpoints, endpoints)
		}
		sites = append(sites, site)
	}
	return sites, nil
}

// endpointsOf returns those of the Pods to which a rule forwards requests, whether or not they are ready.
func endpointsOf(store *state.Store, rule *route.Rule, pods []*corev1.Pod) (endpoints []endpoint, _ error) {
	row, exists := store.Get(state.Key{Kind: object.KindService, Namespace: rule.Namespace, Name: rule.Service})
	if !exists || rule.Problem != "" || rule.Options.Redirect != nil {
		return nil, nil
	}
	service, err := object.Decode[corev1.Service](row)
	if err != nil {
		return nil, err
	}

	for _, pod := range pods {
		if pod.Namespace == service.Namespace && networking.Selects(service, pod.Labels) {
			endpoints = append(endpoints, endpoint{pod, portOf(rule, service, pod)})
		}
	}
	return endpoints, nil
}

// portOf returns the port on which a Pod serves a rule, or 0.
func portOf(rule *route.Rule, service *corev1.Service, pod *corev1.Pod) int32 {
	for _, p := range networking.PodPorts(pod.Annotations) {
		if rule.PodPorts && p.Name == networking.RoutePortPrefix+rule.Ingress {
			return p.Number
		}
	}

	target := intstr.Parse(rule.Port)
	for _, p := range service.Spec.Ports {
		matches := p.Name == rule.Port || p.Port == target.IntVal
		if matches && p.Protocol == corev1.ProtocolTCP {
			target = p.TargetPort
			break
		}
	}
	if target.Type == intstr.Int {
		return target.IntVal
	}

	for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		for _, p := range c.Ports {
			if p.Name == target.StrVal {
				return p.ContainerPort
			}
		}
	}
	return 0
}

func (s *site) frontURL(rule *route.Rule) url.URL {
	u := url.URL{Scheme: "http", Host: cmp.Or(strings.Replace(s.spec.Host, "*", "www", 1), "localhost"), Path: rule.Path}
	if s.spec.Secret != "" || s.spec.Issuer != "" {
		u.Scheme = "https"
	}
	if expr, err := regexp.Compile(strings.TrimPrefix(rule.Path, "^")); err == nil && rule.Type == route.Regexp {
		u.Path, _ = expr.LiteralPrefix()
	}
	return u
}

// resolve selects the rule for a URL, and follows the router's own redirects.
func (s *site) resolve(u url.URL) hop {
	u.Path = cmp.Or(u.Path, "/")
	i := s.matcher.Match(u.Path)
	if i >= 0 && u.Path == "/" && s.spec.Rules[i].Options.AppRoot != "" {
		u.Path, u.RawQuery, _ = strings.Cut(s.spec.Rules[i].Options.AppRoot, "?")
		i = s.matcher.Match(u.Path)
	}
	if i < 0 {
		return hop{}
	}

	rule := &s.spec.Rules[i]
	if rule.Options.RequiresHTTPS() {
		u.Scheme = "https"
	}
	return hop{url: &u, rule: rule, endpoints: s.endpoints[i]}
}
