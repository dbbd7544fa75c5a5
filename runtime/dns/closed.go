package dns

import (
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/miekg/dns"
)

const (
	maxRefusedNames = 64  // for each client
	maxShownName    = 100 // bytes
)

// A ClosedClient is a Pod whose queries are never forwarded. They get a server failure, because a mail
// server would discard its queue if the recipients' domains seemed not to exist. The failure is not cached.
type ClosedClient struct {
	ID        string // distinguishes Pods that reuse an address
	Namespace string
	Hostnames []string // the Pod's own names, which may have no records
	Resolv    string   // its resolv.conf
}

// Refused counts the queries of a ClosedClient for an external name.
type Refused struct {
	Client netip.Addr
	Name   string // shortened and printable; empty for all names beyond the client's limit
	Count  int64
}

type closedClient struct {
	ClosedClient
	search      []string
	searchFirst bool             // its resolver tries the search domains before a single label
	refused     map[string]int64 // by canonical name, since TakeRefused; guarded by closedClients.mu
}

type closedClients struct {
	mu     sync.RWMutex
	byAddr map[netip.Addr]*closedClient
}

func newClosedClient(c ClosedClient) *closedClient {
	out := &closedClient{ClosedClient: c, refused: map[string]int64{}}
	if config, err := dns.ClientConfigFromReader(strings.NewReader(c.Resolv)); err == nil {
		out.search = config.Search
		out.searchFirst = config.Ndots > 0
	}
	return out
}

// SetClosed replaces the closed clients, which are keyed by address. Those that remain keep their counts.
func (s *Server) SetClosed(all map[netip.Addr]ClosedClient) {
	s.closed.mu.Lock()
	defer s.closed.mu.Unlock()

	next := make(map[netip.Addr]*closedClient, len(all))
	for addr, c := range all {
		next[addr] = newClosedClient(c)
		if old := s.closed.byAddr[addr]; old != nil && old.ID == c.ID {
			next[addr].refused = old.refused
		}
	}
	s.closed.byAddr = next
}

// TakeRefused returns the refused queries since the last call.
func (s *Server) TakeRefused() []Refused {
	s.closed.mu.Lock()
	defer s.closed.mu.Unlock()

	var out []Refused
	for addr, c := range s.closed.byAddr {
		for name, count := range c.refused {
			if count > 0 {
				out = append(out, Refused{Client: addr, Name: printableName(name), Count: count})
				c.refused[name] = 0
			}
		}
	}
	return out
}

// resolveUpstream is like via.resolve, but returns nil for a closed client.
func (s *Server) resolveUpstream(via *forwarder, src netip.Addr, req *dns.Msg) *dns.Msg {
	if client := s.clients.get(src); client != nil && client.forwarder == nil {
		return nil // it is sealed
	}

	s.closed.mu.RLock()
	c := s.closed.byAddr[src]
	s.closed.mu.RUnlock()
	if c == nil {
		return via.resolve(src, req)
	}

	q := req.Question[0]
	name := dns.CanonicalName(q.Name)
	if s.isExternal(c, src, name, q.Qtype) {
		s.closed.count(c, name)
	}
	return nil
}

func (all *closedClients) count(c *closedClient, name string) {
	all.mu.Lock()
	defer all.mu.Unlock()

	for _, stem := range c.stems(name) {
		if _, isRetry := c.refused[stem]; isRetry {
			name = stem
		}
	}
	if _, known := c.refused[name]; !known && len(c.refused) >= maxRefusedNames {
		name = ""
	}
	c.refused[name]++
}

// stems returns the names from which the client's resolver may have built name with a search domain.
func (c *closedClient) stems(name string) []string {
	var out []string
	for _, domain := range c.search {
		if stem, ok := strings.CutSuffix(name, "."+dns.CanonicalName(domain)); ok {
			out = append(out, stem+".")
		}
	}
	return out
}

// isExternal reports whether a query may be meant for a name outside the cluster. Resolvers also send the
// upstreams queries about cluster names, whose failure has no effect.
func (s *Server) isExternal(c *closedClient, src netip.Addr, name string, qtype uint16) bool {
	if isLocalReverseName(name) {
		return false
	}

	host := withoutServiceLabels(name)
	isShort := dns.CountLabel(host) == 1 || strings.HasSuffix(host, "."+c.Namespace+".")
	if known, _ := s.findInCluster(c, src, host); known && isShort {
		return false
	}
	if qtype == dns.TypeMX {
		return true
	}

	for _, stem := range c.stems(host) {
		// With the service mail and the search domain example.com, a resolver that first tries "mail" finds
		// its address. It asks for that of mail.example.com only if the program does.
		known, resolves := s.findInCluster(c, src, stem)
		intended := qtype == dns.TypeA && resolves && !c.searchFirst
		if known && !intended {
			return false
		}
	}
	return true
}

// findInCluster reports whether a name stands for something in the cluster for a client, and whether the
// server has an address for it.
func (s *Server) findInCluster(c *closedClient, src netip.Addr, name string) (known, resolves bool) {
	if client := s.clients.get(src); client != nil {
		if addrs, found := s.resolveLink(client, src, name); found {
			return true, len(addrs) > 0
		}
	}
	if name == HostName+"." || s.zone.clusterName(c.Namespace, name) != "" {
		return true, true
	}

	isOwn := slices.ContainsFunc(c.Hostnames, func(own string) bool { return own != "" && dns.CanonicalName(own) == name })
	return isOwn || name == "localhost." || s.zone.contains(name), false
}

// withoutServiceLabels turns a name such as "_mongodb._tcp.db." into "db.".
func withoutServiceLabels(name string) string {
	for strings.HasPrefix(name, "_") {
		_, name, _ = strings.Cut(name, ".")
	}
	return name
}

// reservedRange contains the addresses of a Compose service's replicas.
var reservedRange = netip.MustParsePrefix("240.0.0.0/4")

// isLocalReverseName reports whether name is the reverse name of an address that never leaves a node.
func isLocalReverseName(name string) bool {
	if addr, ok := parseReverseName(name); ok {
		return !addr.IsGlobalUnicast() || reservedRange.Contains(addr)
	}

	isLinkLocal := strings.HasSuffix(name, ".0.8.e.f.ip6.arpa.")
	isLoopback := strings.HasSuffix(name, strings.Repeat(".0", 31)+".ip6.arpa.")
	return isLinkLocal || isLoopback
}

// printableName returns a canonical name without any character that a terminal or markup would interpret.
// It keeps the end of a long name, which has the domain.
func printableName(name string) string {
	const allowed = "abcdefghijklmnopqrstuvwxyz0123456789-_."
	name = strings.Map(func(r rune) rune {
		if strings.ContainsRune(allowed, r) {
			return r
		}
		return '?'
	}, strings.TrimSuffix(name, "."))

	if len(name) > maxShownName {
		return "..." + name[len(name)-maxShownName+len("..."):]
	}
	return name
}
