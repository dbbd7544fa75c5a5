package diagnose

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/network/routestats"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	routerQueryTimeout = 2 * time.Second
	maxRouterQueries   = 64 // maximum number of concurrent queries
	// recentTraffic is how long a backend error or a redirect loop is still reported after it
	// occurred.
	recentTraffic = 5 * time.Minute
)

// A nodeRouter is the router of one node.
type nodeRouter struct {
	node    *corev1.Node
	status  *skeinv1.RouterStatusResponse // nil if the node did not respond
	failure string                        // why status is nil
	stats   routestats.Stats
}

// A routerSet holds the routers of all nodes.
type routerSet struct {
	nodes []*nodeRouter
	// pool is the router's address from an AddressPool, if the router has one. holder is the node
	// that announces the address.
	pool        netip.Addr
	holder      string
	poolProblem string   // why no node announces pool; empty if one is about to
	trusted     []string // the Router's trustedProxies

	routedBy *object.AddressPool // set if a provider routes pool
	use      object.AddressUse   // of pool, if routedBy is set
}

func (dg *Diagnoser) queryRouters(ctx context.Context, req *skeinv1.RouterStatusRequest) (*routerSet, error) {
	return dg.queryRoutersIf(ctx, req, func(string) bool { return true })
}

// queryRoutersIf treats the other nodes for which reachable returns false as not ready.
func (dg *Diagnoser) queryRoutersIf(ctx context.Context, req *skeinv1.RouterStatusRequest, reachable func(node string) bool) (*routerSet, error) {
	set := &routerSet{}
	set.pool, set.holder = routernet.Address(dg.Cfg.Consensus.Store())
	set.routedBy, set.use = routernet.ProviderRoute(dg.Cfg.Consensus.Store(), set.pool)
	set.poolProblem = routernet.AddressProblem(dg.Cfg.Consensus.Store())
	if settings, _ := getObject[ingress.Router](dg, state.Key{Kind: object.KindRouter, Name: ingress.RouterName}); settings != nil {
		set.trusted = settings.Spec.TrustedProxies
	}
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		node, err := object.Shared[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		set.nodes = append(set.nodes, &nodeRouter{node: node})
	}
	var group errgroup.Group
	group.SetLimit(maxRouterQueries)
	for _, r := range set.nodes {
		if r.node.Name != dg.Cfg.Name && (core.NodeStatus(r.node) != "Ready" || !reachable(r.node.Name)) {
			r.failure = "the node is not ready"
			continue
		}
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, routerQueryTimeout)
			defer cancel()
			status, err := dg.RouterOn(ctx, r.node.Name, req)
			if err == nil && len(status.GetStats()) > 0 {
				err = json.Unmarshal(status.GetStats(), &r.stats)
			}

			r.status = status
			if err != nil {
				r.status = nil
				r.failure = "the agent did not report the router's status"
				dg.Cfg.Logger.Debug("cannot query a router", "node", r.node.Name, "err", err)
			}
			return nil
		})
	}
	return set, group.Wait()
}

// ListRouters describes the router on each node. The caller must set AgeMs.
func (dg *Diagnoser) ListRouters(ctx context.Context) (*skeinv1.ListRoutersResponse, error) {
	if err := dg.requireIngress(); err != nil {
		return nil, err
	}
	set, err := dg.queryRouters(ctx, &skeinv1.RouterStatusRequest{Stats: true})
	if err != nil {
		return nil, err
	}
	resp := &skeinv1.ListRoutersResponse{Sites: int32(len(dg.Cfg.Consensus.Store().List(object.KindSite, "", "")))}
	for _, r := range set.nodes {
		out := &skeinv1.NodeRouter{
			Node: r.node.Name, Status: cmp.Or(r.status.GetReason(), "Stopped"), Pid: r.status.GetPid(), Connections: r.stats.Connections,
		}
		if r.status == nil {
			out.Status = "Unreachable"
			out.Message = r.failure
		} else if out.Status != core.ReasonRouterServing {
			out.Message = r.status.GetMessage()
		}
		for _, l := range r.status.GetListeners() {
			switch {
			case l.GetError() != "":
			case !set.pool.IsValid():
				out.Listeners = append(out.Listeners, l.GetAddress())
			case set.holder == r.node.Name: // the socket has an internal address
				out.Listeners = append(out.Listeners, netip.AddrPortFrom(set.pool, publicPort(l.GetTls())).String())
			}
		}
		out.Listeners = slices.Compact(out.Listeners) // a translated address has a socket for each IP family
		for _, rule := range r.stats.Routes {
			for code, n := range rule.Requests {
				out.Requests += n
				if code >= http.StatusInternalServerError {
					out.Errors += n
				}
			}
		}
		resp.Routers = append(resp.Routers, out)
	}
	return resp, nil
}

func publicPort(tls bool) uint16 {
	if tls {
		return routernet.HTTPSPort
	}
	return routernet.HTTPPort
}

// ingressRouters returns the routers that should receive requests.
func (s *routerSet) ingressRouters() []*nodeRouter {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(r *nodeRouter) bool {
		if s.pool.IsValid() {
			return r.node.Name != s.holder
		}
		return !networking.AcceptsIngress(r.node)
	})
}

// addresses returns the addresses at which the router should be reachable, and a map from node
// address to node name.
func (s *routerSet) addresses() (serving []string, nodes map[string]string) {
	nodes = map[string]string{}
	for _, r := range s.nodes {
		if addr := networking.NodeIP(r.node); addr.IsValid() {
			nodes[addr.String()] = r.node.Name
			if !s.pool.IsValid() && networking.AcceptsIngress(r.node) && core.NodeStatus(r.node) == "Ready" {
				serving = append(serving, addr.String())
			}
		}
	}
	if s.pool.IsValid() {
		serving = []string{s.pool.String()}
	}
	return serving, nodes
}

func (r *nodeRouter) starting() bool {
	return r.status != nil && (r.status.GetReason() == "" || r.status.GetReason() == core.ReasonRouterStarting)
}

func (r *nodeRouter) listens(tls bool) bool {
	return r.status.GetPid() != 0 && slices.ContainsFunc(r.status.GetListeners(), func(l *skeinv1.RouterListener) bool {
		addr, _ := netip.ParseAddrPort(l.GetAddress()) // an invalid address is not IPv4
		return l.GetTls() == tls && l.GetError() == "" && addr.Addr().Is4()
	})
}

// checkPorts checks that the routers listen on a target's port and have applied the target's
// configuration.
func (s *routerSet) checkPorts(t *siteTarget, thorough bool) {
	s.checkRoute(t)
	var serving, waiting, messages []string
	nodesBy := map[string][]string{}
	for _, r := range s.ingressRouters() {
		message := ""
		switch reason := r.status.GetReason(); {
		case r.status == nil:
			message = "the router may be down, because " + r.failure
		case r.starting(), r.listens(t.tls) && r.status.GetIndex() < t.version:
			waiting = append(waiting, r.node.Name)
		case reason != core.ReasonRouterServing:
			message = r.status.GetMessage()
		}
		if r.listens(t.tls) {
			serving = append(serving, r.node.Name)
		}
		if message != "" {
			nodesBy[message] = append(nodesBy[message], r.node.Name)
			if len(nodesBy[message]) == 1 {
				messages = append(messages, message)
			}
		}
	}
	result := checkWarning
	port := publicPort(t.tls)
	switch {
	case len(waiting) > 0:
		t.add("ports", checkPending, "waiting for the router on %s", listNames(waiting)).Hint = `run "skein router status"`
	case len(serving) > 0 && s.pool.IsValid():
		t.add("ports", checkOK, "the router listens on port %d of %s, on node %s", port, s.pool, s.holder)
	case len(serving) > 0:
		t.add("ports", checkOK, "the router listens on port %d of %s", port, listNames(serving))
	case len(messages) > 0:
		result = checkProblem
	case s.pool.IsValid():
		check := t.add("ports", checkPending, "%s", cmp.Or(s.poolProblem, "no node announces the router's address "+s.pool.String()+" yet"))
		started := !slices.ContainsFunc(s.nodes, func(r *nodeRouter) bool { return r.starting() })
		if s.poolProblem != "" && started && thorough { // for a caller that is waiting, the address may still be assigned
			check.Result = checkProblem
			check.Hint = `run "skein router set --address ''" to move the router back to the nodes' addresses`
		}
	default:
		check := t.add("ports", checkProblem, "every node has the label %s", corev1.LabelNodeExcludeBalancers)
		check.Hint = fmt.Sprintf(`run "skein label node NAME %s-" to remove the label from a node`, corev1.LabelNodeExcludeBalancers)
	}
	for _, message := range messages[:min(len(messages), maxSameChecks)] {
		nodes := nodesBy[message]
		t.add("ports", result, "on %s, %s", listNames(nodes), message).Hint = fmt.Sprintf(`run "skein explain node/%s" to see the node's state`, nodes[0])
	}
}

// checkTraffic reports the redirect loops and backend errors that the routers have seen recently.
func (s *routerSet) checkTraffic(t *siteTarget, rules []route.Rule, now time.Time) {
	var peers []string
	var last struct {
		at               time.Time
		node, text, path string
		namespace, name  string
		kind             string
	}
	for _, r := range s.nodes {
		for _, loop := range r.stats.Loops {
			if (loop.Host == t.site.Host || loop.Host == t.Host) && now.Sub(loop.Time) < recentTraffic && !s.trusts(loop.Peer) {
				peers = append(peers, loop.Peer.String())
			}
		}
		for _, stats := range r.stats.Routes {
			if stats.Host != t.site.Host || now.Sub(stats.LastErrorTime) >= recentTraffic || stats.LastErrorTime.Before(last.at) {
				continue
			}
			i := slices.IndexFunc(rules, func(rule route.Rule) bool {
				return rule.Path == stats.Path && ruleOwner(&rule) == routeOf(&stats).owner
			})
			if i >= 0 && rules[i].Problem == "" {
				last.at = stats.LastErrorTime
				last.node = r.node.Name
				last.text = stats.LastError
				last.namespace = cmp.Or(stats.ServiceNamespace, stats.Namespace)
				last.name = stats.Service
				last.path = rules[i].Path
				last.kind = stats.Kind
			}
		}
	}

	slices.Sort(peers)
	if len(peers) > 0 {
		peers = slices.Compact(peers)
		check := t.add("redirects", checkWarning, "the router keeps redirecting %s to HTTPS for the same URL", listNames(peers))
		check.Details = []string{"This is a redirect loop if the sender is a CDN or a proxy that forwards HTTPS requests as plain HTTP."}
		check.Hint = fmt.Sprintf(`if the proxy is yours, run "skein router set --trusted-proxies %s"; for a CDN, list all of its ranges`,
			strings.Join(slices.Concat(s.trusted, peers[:min(len(peers), maxSameChecks)]), ","))
	}
	if last.text != "" {
		check := t.add("errors", checkWarning, "a request to service %s failed %s ago: %s", last.name, kind.FormatDuration(now.Sub(last.at)), last.text)
		check.Details = []string{fmt.Sprintf("The request arrived on %s and matched %s.", last.node, cmp.Or(last.path, "the default backend"))}
		check.Hint = fmt.Sprintf(`check that the Pods listen on the Service's target port and use the protocol in the annotation `+
			`%sbackend-protocol (HTTP by default); run "skein -n %s logs svc/%s" to see their logs`, ingress.NginxPrefix, last.namespace, last.name)
		if last.kind != route.KindIngress {
			check.Hint = fmt.Sprintf(`check that the Pods listen on the Service's target port and use the protocol in its appProtocol `+
				`(HTTP by default); run "skein -n %s logs svc/%s" to see their logs`, last.namespace, last.name)
		}
	}
}

func (s *routerSet) trusts(peer netip.Addr) bool {
	return slices.ContainsFunc(s.trusted, func(text string) bool {
		prefix, ok := ingress.ParseSource(text)
		return ok && prefix.Contains(peer)
	})
}

// withPreviousCertificate returns the nodes that still use a host's previous certificate.
func (s *routerSet) withPreviousCertificate(host string) (nodes []string) {
	for _, r := range s.nodes {
		if slices.Contains(r.status.GetPreviousCertificates(), host) {
			nodes = append(nodes, r.node.Name)
		}
	}
	return nodes
}

// listNames lists a few names, and counts the rest.
func listNames(names []string) string {
	const limit = 5
	if len(names) > limit {
		return strings.Join(names[:limit], ", ") + " and " + backend.Plural(len(names)-limit, "other")
	}
	return strings.Join(names, ", ")
}
