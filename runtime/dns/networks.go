package dns

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/miekg/dns"
)

// A Client is a Pod that resolves names as a Docker container does. It has no cluster search
// domains, and sees only the names on the networks that it is attached to.
type Client struct {
	ID        string // distinguishes Pods that reuse an address
	Namespace string
	Service   string // the Scope.Service that the Pod belongs to, if any
	Networks  []string
	Links     map[string]string // maps a lowercase alias to a name or an address
	Subnets   bool              // it gets Record.InSubnet
	Private   bool              // as in Scope; it has subnets of its own
	Sealed    bool              // it cannot reach the outside, so the server's upstreams must not see its queries
	// Upstreams, as host:port, replace the server's upstreams. Dial connects to them from the Pod's
	// network namespace, so that loopback addresses refer to the Pod and the Pod's egress policies
	// apply.
	Upstreams []string
	Dial      func(ctx context.Context, network, addr string) (net.Conn, error)
}

// A Scope holds the names of an Entry on Compose networks. Only Clients resolve them.
type Scope struct {
	Namespace, Service string
	Records            []Record
	// Private keeps the Records from answering other namespaces, unless the query names Namespace.
	Private bool
}

// A Record is a name on one network.
type Record struct {
	Network, Name string
	Addrs         []netip.Addr
	Fixed         netip.Addr // if set, replaces Addrs for clients of the same namespace
	InSubnet      netip.Addr // if set, replaces both for clients with Subnets
	// Inside, if set, replaces all of them for queries from the service's own Pods. These
	// Pods need real addresses, because programs bind to the address that their own name resolves
	// to.
	Inside []netip.Addr
	// Service marks a name of the service as a whole. When one of the service's Pods looks up the
	// name, that Pod's address is listed first.
	Service bool
	// Pointer makes NAME.NETWORK the answer to reverse lookups of Addrs.
	Pointer bool
}

type scopedRecord struct {
	Record
	scope *Scope
}

// contains reports whether the client is a Pod of the record's service.
func (r scopedRecord) contains(c *Client) bool {
	return r.scope.Namespace == c.Namespace && r.scope.Service == c.Service
}

func (r scopedRecord) addrsFor(c *Client) []netip.Addr {
	if (r.Service || len(r.Inside) > 0) && r.contains(c) {
		return r.Inside
	}
	sameSubnet := r.scope.Namespace == c.Namespace || !r.scope.Private && !c.Private
	if r.InSubnet.IsValid() && c.Subnets && sameSubnet {
		return []netip.Addr{r.InSubnet}
	}
	if r.Fixed.IsValid() && r.scope.Namespace == c.Namespace {
		return []netip.Addr{r.Fixed}
	}
	return r.Addrs
}

// scopes indexes Records by network and canonical name. The zone's mutex guards it.
type scopes map[string]map[string][]scopedRecord

func (s scopes) put(scope *Scope) {
	if scope == nil {
		return
	}
	for _, r := range scope.Records {
		if s[r.Network] == nil {
			s[r.Network] = map[string][]scopedRecord{}
		}
		name := dns.CanonicalName(r.Name)
		s[r.Network][name] = append(s[r.Network][name], scopedRecord{r, scope})
	}
}

func (s scopes) remove(scope *Scope) {
	if scope == nil {
		return
	}
	for _, r := range scope.Records {
		names := s[r.Network]
		name := dns.CanonicalName(r.Name)
		if rest := slices.DeleteFunc(names[name], func(other scopedRecord) bool { return other.scope == scope }); len(rest) > 0 {
			names[name] = rest
			continue
		}

		delete(names, name)
		if len(names) == 0 {
			delete(s, r.Network)
		}
	}
}

// visible returns the records of NAME or NAME.NETWORK on the first of the client's networks that
// has any. Records from the client's own namespace take precedence. Records from other namespaces
// are visible only if their name is a single label, so that they cannot shadow a public name.
func (s scopes) visible(c *Client, name string) []scopedRecord {
	var foreign []scopedRecord
	for _, network := range c.Networks {
		records := s[network][name]
		if short, ok := strings.CutSuffix(name, "."+dns.CanonicalName(network)); ok && len(records) == 0 {
			records = s[network][short+"."]
		}
		var own, others []scopedRecord
		for _, r := range records {
			switch {
			case r.scope.Namespace == c.Namespace:
				own = append(own, r)
			case !strings.Contains(r.Name, ".") && !r.scope.Private:
				others = append(others, r)
			}
		}
		if len(own) > 0 {
			return own
		}
		if foreign == nil {
			foreign = others
		}
	}
	return foreign
}

// resolveScoped returns the addresses of a name on the client's networks.
func (z *zone) resolveScoped(c *Client, src netip.Addr, name string) (addrs []netip.Addr, found bool) {
	z.mu.RLock()
	defer z.mu.RUnlock()
	records := z.scopes.visible(c, name)
	// NAME.PROJECT selects one of the other projects on a shared network.
	if label, namespace, _ := strings.Cut(strings.TrimSuffix(name, "."), "."); len(records) == 0 && namespace != c.Namespace {
		for _, network := range c.Networks {
			for _, r := range z.scopes[network][label+"."] {
				if r.scope.Namespace == namespace {
					records = append(records, r)
				}
			}
		}
	}
	self := false
	for _, r := range records {
		self = self || r.Service && r.contains(c)
		addrs = append(addrs, r.addrsFor(c)...)
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	addrs = slices.Compact(addrs)
	rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	if self { // list the client first, even before its Pod is an endpoint
		addrs = slices.Insert(slices.DeleteFunc(addrs, func(a netip.Addr) bool { return a == src }), 0, src)
	}
	return addrs, len(records) > 0
}

// pointerScoped returns the name of an address on the client's networks, or "".
func (z *zone) pointerScoped(c *Client, addr netip.Addr) string {
	z.mu.RLock()
	defer z.mu.RUnlock()
	for _, network := range c.Networks {
		for name, records := range z.scopes[network] {
			for _, r := range records {
				if r.Pointer && (slices.Contains(r.addrsFor(c), addr) || slices.Contains(r.Inside, addr)) {
					return name + dns.CanonicalName(network)
				}
			}
		}
	}
	return ""
}

// clusterName expands a name as the search domains of a Kubernetes Pod would. It returns "" if
// there is no such Service. A single label never expands to a Compose service, because the service
// may be on a network that the client is not attached to.
func (z *zone) clusterName(namespace, name string) string {
	z.mu.RLock()
	defer z.mu.RUnlock()
	for _, suffix := range []string{namespace + ".svc.", "svc.", ""} {
		full := name + suffix + z.domain
		if r, ok := z.find(full); ok && (!r.scoped || suffix != namespace+".svc.") {
			return full
		}
	}
	return ""
}

// client is a Client with the forwarder for its external queries.
type client struct {
	Client
	forwarder *forwarder // nil if it is sealed, and has no upstreams of its own
}

type clients struct {
	mu     sync.RWMutex
	byAddr map[netip.Addr]*client
}

func (c *clients) get(addr netip.Addr) *client {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.byAddr[addr]
}

// SetClients replaces the Clients, which are keyed by address.
func (s *Server) SetClients(all map[netip.Addr]Client) {
	s.clients.mu.Lock()
	defer s.clients.mu.Unlock()
	next := make(map[netip.Addr]*client, len(all))
	for addr, c := range all {
		next[addr] = &client{Client: c, forwarder: s.forwarder}
		switch old := s.clients.byAddr[addr]; {
		case len(c.Upstreams) == 0 && c.Sealed:
			next[addr].forwarder = nil
		case len(c.Upstreams) == 0:
		case old != nil && old.ID == c.ID && slices.Equal(old.Upstreams, c.Upstreams):
			next[addr].forwarder = old.forwarder
		default:
			next[addr].forwarder = newForwarder(Config{Addr: s.cfg.Addr, Dial: c.Dial, Upstreams: func() []string { return c.Upstreams }})
		}
	}
	s.clients.byAddr = next
}

// answerScoped answers from the client's links and networks, and reports whether it did.
func (s *Server) answerScoped(c *client, src netip.Addr, out *dns.Msg, q dns.Question) bool {
	name := dns.CanonicalName(q.Name)
	if addr, ok := parseReverseName(name); ok && q.Qtype == dns.TypePTR {
		target := s.zone.pointerScoped(&c.Client, addr)
		if target != "" {
			out.Authoritative = true
			out.Answer = []dns.RR{&dns.PTR{Hdr: rrHeader(q.Name, dns.TypePTR), Ptr: target}}
		}
		return target != ""
	}
	// A mail server named mail.example.com must still see the MX and TXT records of that name.
	if q.Qtype != dns.TypeA && q.Qtype != dns.TypeAAAA && dns.CountLabel(name) > 1 {
		return false
	}
	addrs, found := s.resolveLink(c, src, name)
	if !found {
		return false
	}
	out.Authoritative = true
	for _, addr := range addrs {
		if q.Qtype == dns.TypeA && addr.Is4() {
			out.Answer = append(out.Answer, &dns.A{Hdr: rrHeader(q.Name, dns.TypeA), A: addr.AsSlice()})
		}
	}
	if len(out.Answer) == 0 {
		out.Ns = []dns.RR{s.zone.rootSOA()}
	}
	return true
}

// resolveLink resolves a name on the client's networks. If the name is one of the client's links,
// the link's target is resolved instead.
func (s *Server) resolveLink(c *client, src netip.Addr, name string) ([]netip.Addr, bool) {
	if target, ok := c.Links[strings.TrimSuffix(name, ".")]; ok {
		if addr, err := netip.ParseAddr(target); err == nil {
			return []netip.Addr{addr}, true
		}
		if target == HostName {
			return []netip.Addr{s.cfg.Host}, true
		}
		name = target + "."
	}
	return s.zone.resolveScoped(&c.Client, src, name)
}

// answerUnscoped answers a client's query for a name that is on none of the client's networks. A
// Service never shadows a public name: NAME.NAMESPACE resolves to a Service only if the upstreams
// cannot resolve it.
func (s *Server) answerUnscoped(c *client, src netip.Addr, out, req *dns.Msg) {
	q := req.Question[0]
	name := dns.CanonicalName(q.Name)
	full := s.zone.clusterName(c.Namespace, name)
	single := dns.CountLabel(name) == 1
	switch {
	case full != "" && (single || strings.HasSuffix(name, ".svc.")):
	case single && len(c.Upstreams) == 0 && (q.Qtype == dns.TypeA || q.Qtype == dns.TypeAAAA):
		out.Rcode = dns.RcodeNameError
		out.Ns = []dns.RR{s.zone.rootSOA()}
		return
	default:
		s.forward(c.forwarder, src, out, req)
		if full == "" || out.Rcode == dns.RcodeSuccess {
			return
		}
		out.Ns = nil
	}
	s.answerLocalAs(full, src, out, q)
}

// answerLocalAs answers a query with the records of another name, the fully qualified cluster name
// full.
func (s *Server) answerLocalAs(full string, src netip.Addr, out *dns.Msg, q dns.Question) {
	queryName := q.Name
	q.Name = full
	s.answerLocal(src, out, q)
	for _, rr := range out.Answer {
		if rr.Header().Name == full {
			rr.Header().Name = queryName
		}
	}
}
