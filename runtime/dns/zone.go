// Package dns implements the cluster DNS server. It answers queries for cluster names from the
// entries that its caller provides, and forwards all other queries.
package dns

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/miekg/dns"
)

// Entry holds the DNS names of one owner, such as a Service.
type Entry struct {
	Name  string       // relative to the domain: "web.default.svc"
	Also  []string     // extra names for Name; another entry's Name takes precedence
	Addrs []netip.Addr // records for Name
	Ports []Port       // records for Name
	Hosts []Host       // subdomains of Name
	Alias string       // CNAME target in any domain; replaces the other records
	Scope *Scope       // its names on Compose networks; nil if it is on none
}

// Host is a subdomain of an Entry's Name.
type Host struct {
	Name  string // if empty, derived from the address: "10-64-1-5"
	Addr  netip.Addr
	Ports []Port
}

// Port is published as an SRV record under its name and protocol.
type Port struct {
	Name     string // empty for an unnamed port
	Protocol string // "tcp" or "udp"
	Number   uint16
}

// records holds the records of one name.
type records struct {
	addrs    []netip.Addr
	services []service
	alias    string
	scoped   bool // the entry has a Scope
}

// service is the target of an SRV record.
type service struct {
	target string
	port   uint16
	addr   netip.Addr
}

// zone holds the cluster's names. Names are lower case and end with a dot.
type zone struct {
	domain string // "cluster.local."

	mu          sync.RWMutex
	entries     map[string]Entry
	names       map[string]*records
	extraNames  map[string][]string        // maps an extra name to the sorted names that it may stand for
	descendants map[string]int             // number of names below each ancestor; an ancestor exists while it has any
	reverse     map[netip.Addr][]ownedName // sorted by owner; the first is served
	scopes      scopes
}

// ownedName is the reverse name of an address, and the key of the entry that owns the name.
type ownedName struct{ key, name string }

func newZone(domain string) *zone {
	z := &zone{domain: dns.CanonicalName(domain)}
	z.clear()
	return z
}

func (z *zone) clear() {
	z.entries = map[string]Entry{}
	z.names = map[string]*records{}
	z.descendants = map[string]int{}
	z.reverse = map[netip.Addr][]ownedName{}
	z.extraNames = map[string][]string{}
	z.scopes = scopes{}
	z.descendants[z.domain]++
}

func (z *zone) set(all map[string]Entry) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.clear()
	for key, e := range all {
		z.put(key, e)
	}
}

func (z *zone) apply(put map[string]Entry, deleted []string) {
	z.mu.Lock()
	defer z.mu.Unlock()
	for _, key := range deleted {
		z.remove(key)
	}
	for key := range put {
		z.remove(key)
	}
	for key, e := range put {
		z.put(key, e)
	}
}

// expand returns the forward and reverse records of an entry.
func (z *zone) expand(e Entry) (names map[string]*records, reverse map[netip.Addr]string) {
	own := dns.CanonicalName(e.Name + "." + z.domain)
	names = map[string]*records{}
	reverse = map[netip.Addr]string{}
	recordsFor := func(name string) *records {
		if names[name] == nil {
			names[name] = &records{}
		}
		return names[name]
	}
	if e.Alias != "" {
		recordsFor(own).alias = dns.CanonicalName(e.Alias)
		return names, reverse
	}
	recordsFor(own).addrs = e.Addrs
	recordsFor(own).scoped = e.Scope != nil
	addSRV := func(p Port, target string, addr netip.Addr) {
		s := service{target, p.Number, addr}
		recordsFor(own).services = append(recordsFor(own).services, s)
		if p.Name != "" {
			name := "_" + strings.ToLower(p.Name) + "._" + p.Protocol + "." + own
			recordsFor(name).services = append(recordsFor(name).services, s)
		}
	}
	for _, p := range e.Ports {
		for _, addr := range e.Addrs {
			addSRV(p, own, addr)
		}
	}
	for _, addr := range e.Addrs { // a Host with the same address overrides this below
		reverse[addr] = own
	}
	for _, h := range e.Hosts {
		label := strings.ToLower(h.Name)
		if label == "" {
			label = strings.ReplaceAll(h.Addr.String(), ".", "-")
		}
		host := label + "." + own
		recordsFor(host).addrs = append(recordsFor(host).addrs, h.Addr)
		reverse[h.Addr] = host
		for _, p := range h.Ports {
			addSRV(p, host, h.Addr)
		}
	}
	return names, reverse
}

// put adds an entry. Callers of put and remove must hold mu.
func (z *zone) put(key string, e Entry) {
	z.entries[key] = e
	z.scopes.put(e.Scope)
	names, reverse := z.expand(e)
	for name, r := range names {
		if z.names[name] == nil {
			z.countAncestors(name, 1)
		}
		z.names[name] = r
	}
	for _, name := range e.Also {
		list := append(z.extraNames[z.fqdn(name)], z.fqdn(e.Name))
		slices.Sort(list) // so that every node gives the same answer
		z.extraNames[z.fqdn(name)] = list
	}
	for addr, name := range reverse {
		list := append(z.reverse[addr], ownedName{key, name})
		slices.SortFunc(list, func(a, b ownedName) int { return strings.Compare(a.key, b.key) })
		z.reverse[addr] = list
	}
}

func (z *zone) remove(key string) {
	old, ok := z.entries[key]
	if !ok {
		return
	}
	delete(z.entries, key)
	z.scopes.remove(old.Scope)
	names, reverse := z.expand(old)
	for name := range names {
		if z.names[name] != nil {
			delete(z.names, name)
			z.countAncestors(name, -1)
		}
	}
	for _, name := range old.Also {
		list := z.extraNames[z.fqdn(name)]
		if at := slices.Index(list, z.fqdn(old.Name)); at >= 0 {
			list = slices.Delete(list, at, at+1)
		}

		z.extraNames[z.fqdn(name)] = list
		if len(list) == 0 {
			delete(z.extraNames, z.fqdn(name))
		}
	}
	for addr := range reverse {
		z.reverse[addr] = slices.DeleteFunc(z.reverse[addr], func(o ownedName) bool { return o.key == key })
		if len(z.reverse[addr]) == 0 {
			delete(z.reverse, addr)
		}
	}
}

// fqdn returns the canonical form of a name that is relative to the domain.
func (z *zone) fqdn(name string) string { return dns.CanonicalName(name + "." + z.domain) }

// find returns the records of name. If name is an extra name, find returns the records of the name
// that it stands for.
func (z *zone) find(name string) (r *records, found bool) {
	if r, found = z.names[name]; !found && len(z.extraNames[name]) > 0 {
		r, found = z.names[z.extraNames[name][0]]
	}
	return r, found
}

// expandLabel resolves a single label to a Service in the client's namespace and returns the
// Service's full name, or "" if there is none. The client's namespace is inferred from a Service
// that lists the client's address. Most resolvers append the namespace themselves, but the
// resolvers built into proxies do not.
func (z *zone) expandLabel(src netip.Addr, label string) string {
	if dns.CountLabel(label) != 1 {
		return ""
	}
	z.mu.RLock()
	defer z.mu.RUnlock()
	suffix := ".svc." + z.domain
	for _, own := range z.reverse[src] {
		prefix, ok := strings.CutSuffix(own.name, suffix)
		if !ok {
			continue
		}
		name := label + prefix[strings.LastIndexByte(prefix, '.')+1:] + suffix
		if _, found := z.find(name); found {
			return name
		}
	}
	return ""
}

// countAncestors adds delta to the descendant count of every ancestor of name.
func (z *zone) countAncestors(name string, delta int) {
	for {
		_, parent, ok := strings.Cut(name, ".")
		if !ok || parent == "" || parent == z.domain {
			return
		}

		z.descendants[parent] += delta
		if z.descendants[parent] == 0 {
			delete(z.descendants, parent)
		}
		name = parent
	}
}

// contains reports whether name is in the zone.
func (z *zone) contains(name string) bool {
	return name == z.domain || strings.HasSuffix(name, "."+z.domain)
}

// isShortName classifies an address query. short reports whether the name is a cluster name without
// the cluster domain. only reports whether the name cannot also be a public name. Resolvers send
// such a query last, after no search domain has produced an address. If only is true, the query
// must not be forwarded, because an unresponsive upstream would turn NXDOMAIN into a failure.
//
// For a single label, both results are always true, since top-level domains have no addresses. If
// the full cluster name has an address, only is false: a resolver that was looking for the Service
// would already have found it, so a query for shop.dev refers to the public domain.
func (z *zone) isShortName(name string, qtype uint16) (short, only bool) {
	if qtype != dns.TypeA && qtype != dns.TypeAAAA {
		return false, false
	}
	if dns.CountLabel(name) == 1 {
		return true, true
	}
	z.mu.RLock()
	defer z.mu.RUnlock()
	for _, suffix := range []string{"svc.", ""} {
		if r := z.names[name+suffix+z.domain]; r != nil {
			return true, len(r.addrs) == 0 && r.alias == ""
		}
	}
	return false, false
}

// rootSOA returns the SOA record for a negative response that belongs to none of the server's
// zones.
func (z *zone) rootSOA() dns.RR {
	out := soa(z.domain)
	out.Header().Name = "."
	return out
}

// answer is the result of a zone lookup.
type answer struct {
	rcode  int
	rrs    []dns.RR
	extra  []dns.RR
	follow string // CNAME target that the caller must resolve
}

// lookup answers a query for a name in the zone. pods is the Pod address range.
func (z *zone) lookup(q dns.Question, pods netip.Prefix) answer {
	name := strings.ToLower(q.Name)
	z.mu.RLock()
	defer z.mu.RUnlock()
	r, found := z.find(name)
	if !found {
		switch {
		case name == z.domain && q.Qtype == dns.TypeSOA:
			return answer{rrs: []dns.RR{soa(z.domain)}}
		case name == z.domain && q.Qtype == dns.TypeNS:
			return answer{rrs: []dns.RR{&dns.NS{Hdr: rrHeader(q.Name, dns.TypeNS), Ns: "ns.dns." + z.domain}}}
		case z.descendants[name] > 0:
			return answer{}
		case name == "dns-version."+z.domain:
			if q.Qtype == dns.TypeTXT {
				return answer{rrs: []dns.RR{&dns.TXT{Hdr: rrHeader(q.Name, dns.TypeTXT), Txt: []string{"1.1.0"}}}}
			}
			return answer{}
		}
		return z.podAddress(name, q, pods)
	}
	if r.alias != "" {
		out := answer{rrs: []dns.RR{&dns.CNAME{Hdr: rrHeader(q.Name, dns.TypeCNAME), Target: r.alias}}}
		if q.Qtype != dns.TypeCNAME {
			out.follow = r.alias
		}
		return out
	}
	var out answer
	switch q.Qtype {
	case dns.TypeA:
		for _, a := range r.addrs {
			if a.Is4() {
				out.rrs = append(out.rrs, &dns.A{Hdr: rrHeader(q.Name, dns.TypeA), A: a.AsSlice()})
			}
		}
	case dns.TypeAAAA:
		for _, a := range r.addrs {
			if a.Is6() {
				out.rrs = append(out.rrs, &dns.AAAA{Hdr: rrHeader(q.Name, dns.TypeAAAA), AAAA: a.AsSlice()})
			}
		}
	case dns.TypeSRV:
		seen := map[string]bool{}
		for _, s := range r.services {
			out.rrs = append(out.rrs, &dns.SRV{Hdr: rrHeader(q.Name, dns.TypeSRV), Weight: 100, Port: s.port, Target: s.target})
			if s.addr.Is4() && !seen[s.target] {
				seen[s.target] = true
				out.extra = append(out.extra, &dns.A{Hdr: rrHeader(s.target, dns.TypeA), A: s.addr.AsSlice()})
			}
		}
	case dns.TypeANY: // RFC 8482: one record is enough
		out.rrs = []dns.RR{&dns.HINFO{Hdr: rrHeader(q.Name, dns.TypeHINFO), Cpu: "RFC8482"}}
	}
	rand.Shuffle(len(out.rrs), func(i, j int) { out.rrs[i], out.rrs[j] = out.rrs[j], out.rrs[i] })
	return out
}

// podAddress answers for names like 10-64-1-5.default.pod, which encode their address.
func (z *zone) podAddress(name string, q dns.Question, pods netip.Prefix) answer {
	base := "pod." + z.domain
	if name == base || strings.HasSuffix(name, "."+base) && strings.Count(strings.TrimSuffix(name, "."+base), ".") == 0 {
		return answer{}
	}
	label, rest, _ := strings.Cut(name, ".")
	_, rest, ok := strings.Cut(rest, ".")
	if !ok || rest != base || strings.Count(label, "-") != 3 {
		return answer{rcode: dns.RcodeNameError}
	}
	addr, err := netip.ParseAddr(strings.ReplaceAll(label, "-", "."))
	if err != nil || !pods.Contains(addr) {
		return answer{rcode: dns.RcodeNameError}
	}
	if q.Qtype != dns.TypeA {
		return answer{}
	}
	return answer{rrs: []dns.RR{&dns.A{Hdr: rrHeader(q.Name, dns.TypeA), A: addr.AsSlice()}}}
}

// pointer returns the target of the PTR record for addr.
func (z *zone) pointer(addr netip.Addr) (string, bool) {
	z.mu.RLock()
	defer z.mu.RUnlock()
	list := z.reverse[addr]
	if len(list) == 0 {
		return "", false
	}
	return list[0].name, true
}

// soa returns the SOA record of a zone. In a negative response, this record determines how long
// clients cache the response (RFC 2308).
func soa(zone string) dns.RR {
	return &dns.SOA{
		Hdr: rrHeader(zone, dns.TypeSOA), Ns: "ns.dns." + zone, Mbox: "hostmaster." + zone,
		Serial: 1, Refresh: 7200, Retry: 1800, Expire: 86400, Minttl: recordTTL,
	}
}

// reverseZone returns the /16 reverse zone that contains addr.
func reverseZone(addr netip.Addr) string {
	b := addr.As4()
	return strconv.Itoa(int(b[1])) + "." + strconv.Itoa(int(b[0])) + ".in-addr.arpa."
}

// recordTTL is the lifetime of the records for cluster names, in seconds.
const recordTTL = 5

func rrHeader(name string, qtype uint16) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: qtype, Class: dns.ClassINET, Ttl: recordTTL}
}

// parseReverseName returns the address that an in-addr.arpa name encodes.
func parseReverseName(name string) (netip.Addr, bool) {
	name, ok := strings.CutSuffix(strings.ToLower(name), ".in-addr.arpa.")
	parts := strings.Split(name, ".")
	if !ok || len(parts) != 4 {
		return netip.Addr{}, false
	}
	var b [4]byte
	for i, p := range slices.Backward(parts) {
		n, err := strconv.ParseUint(p, 10, 8)
		if err != nil {
			return netip.Addr{}, false
		}
		b[3-i] = byte(n)
	}
	return netip.AddrFrom4(b), true
}
