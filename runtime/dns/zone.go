// Package dns owns names: it answers for those of the cluster from what it was
// told, and forwards the others. What names there are is for others to say.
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

// An Entry is what is known of one owner of names.
type Entry struct {
	Name  string       // below the domain: "web.default.svc"
	Also  []string     // further names that lead where Name does, unless an entry has them as its own
	Addrs []netip.Addr // of Name
	Ports []Port       // of Name
	Hosts []Host       // below Name
	Alias string       // in place of all else: another name, of anywhere
	Scope *Scope       // its names on Compose networks; nil if it is on none
}

// A Host is one of several below a Name.
type Host struct {
	Name  string // "" : it goes by its address, "10-64-1-5"
	Addr  netip.Addr
	Ports []Port
}

// A Port is found by its name and protocol.
type Port struct {
	Name     string // "" : by none
	Protocol string // "tcp" or "udp"
	Number   uint16
}

// records are those of one name.
type records struct {
	addrs    []netip.Addr
	services []service
	alias    string
	scoped   bool // the entry has a Scope
}

// A service is a place where a port is.
type service struct {
	target string
	port   uint16
	addr   netip.Addr
}

// A zone is what names there are. Names are lower-case, and end with a dot.
type zone struct {
	domain string // "cluster.local."

	mu      sync.RWMutex
	entries map[string]Entry
	names   map[string]*records
	also    map[string][]string    // by a further name: the names that it may stand for, in their order
	above   map[string]int         // how many names are below one, which is there because of them
	reverse map[netip.Addr][]owned // in the order of their owners: the first is told
	scopes  scopes
}

// An owned is the name of an address, and whose it is.
type owned struct{ key, name string }

func newZone(domain string) *zone {
	z := &zone{domain: dns.CanonicalName(domain)}
	z.clear()
	return z
}

func (z *zone) clear() {
	z.entries, z.names, z.above, z.reverse = map[string]Entry{}, map[string]*records{}, map[string]int{}, map[netip.Addr][]owned{}
	z.also, z.scopes = map[string][]string{}, scopes{}
	z.above[z.domain]++
}

func (z *zone) set(all map[string]Entry) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.clear()
	for key, e := range all {
		z.put(key, e)
	}
}

func (z *zone) apply(put map[string]Entry, gone []string) {
	z.mu.Lock()
	defer z.mu.Unlock()
	for _, key := range gone {
		z.remove(key)
	}
	for key := range put {
		z.remove(key)
	}
	for key, e := range put {
		z.put(key, e)
	}
}

// expand works out the records of an entry.
func (z *zone) expand(e Entry) (names map[string]*records, reverse map[netip.Addr]string) {
	own := dns.CanonicalName(e.Name + "." + z.domain)
	names, reverse = map[string]*records{}, map[netip.Addr]string{}
	at := func(name string) *records {
		if names[name] == nil {
			names[name] = &records{}
		}
		return names[name]
	}
	if e.Alias != "" {
		at(own).alias = dns.CanonicalName(e.Alias)
		return names, reverse
	}
	at(own).addrs, at(own).scoped = e.Addrs, e.Scope != nil
	place := func(p Port, target string, addr netip.Addr) {
		s := service{target, p.Number, addr}
		at(own).services = append(at(own).services, s)
		if p.Name != "" {
			name := "_" + strings.ToLower(p.Name) + "._" + p.Protocol + "." + own
			at(name).services = append(at(name).services, s)
		}
	}
	for _, p := range e.Ports {
		for _, addr := range e.Addrs {
			place(p, own, addr)
		}
	}
	for _, addr := range e.Addrs { // which a host may have, too, and then goes by
		reverse[addr] = own
	}
	for _, h := range e.Hosts {
		label := strings.ToLower(h.Name)
		if label == "" {
			label = strings.ReplaceAll(h.Addr.String(), ".", "-")
		}
		host := label + "." + own
		at(host).addrs = append(at(host).addrs, h.Addr)
		reverse[h.Addr] = host
		for _, p := range h.Ports {
			place(p, host, h.Addr)
		}
	}
	return names, reverse
}

// put and remove are called with mu held.
func (z *zone) put(key string, e Entry) {
	z.entries[key] = e
	z.scopes.put(e.Scope)
	names, reverse := z.expand(e)
	for name, r := range names {
		if z.names[name] == nil {
			z.climb(name, 1)
		}
		z.names[name] = r
	}
	for _, name := range e.Also {
		list := append(z.also[z.full(name)], z.full(e.Name))
		slices.Sort(list) // each node gives the same answer
		z.also[z.full(name)] = list
	}
	for addr, name := range reverse {
		list := append(z.reverse[addr], owned{key, name})
		slices.SortFunc(list, func(a, b owned) int { return strings.Compare(a.key, b.key) })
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
			z.climb(name, -1)
		}
	}
	for _, name := range old.Also {
		list := z.also[z.full(name)]
		if at := slices.Index(list, z.full(old.Name)); at >= 0 {
			list = slices.Delete(list, at, at+1)
		}
		if z.also[z.full(name)] = list; len(list) == 0 {
			delete(z.also, z.full(name))
		}
	}
	for addr := range reverse {
		if z.reverse[addr] = slices.DeleteFunc(z.reverse[addr], func(o owned) bool { return o.key == key }); len(z.reverse[addr]) == 0 {
			delete(z.reverse, addr)
		}
	}
}

// full is a name below the domain as it is asked for.
func (z *zone) full(name string) string { return dns.CanonicalName(name + "." + z.domain) }

// find returns the records of a name, or else those of the one that it stands for.
func (z *zone) find(name string) (r *records, there bool) {
	if r, there = z.names[name]; !there && len(z.also[name]) > 0 {
		r, there = z.names[z.also[name][0]]
	}
	return r, there
}

// beside returns the whole name of what one label means to an asker: a Service of the namespace in
// which a Service has the asker's address. Most resolvers add the namespace themselves; those of
// proxies do not. It is "" where there is none.
func (z *zone) beside(asker netip.Addr, label string) string {
	if dns.CountLabel(label) != 1 {
		return ""
	}
	z.mu.RLock()
	defer z.mu.RUnlock()
	end := ".svc." + z.domain
	for _, own := range z.reverse[asker] {
		within, ok := strings.CutSuffix(own.name, end)
		if !ok {
			continue
		}
		name := label + within[strings.LastIndexByte(within, '.')+1:] + end
		if _, there := z.find(name); there {
			return name
		}
	}
	return ""
}

// climb counts a name for all that it is below.
func (z *zone) climb(name string, by int) {
	for {
		_, parent, ok := strings.Cut(name, ".")
		if !ok || parent == "" || parent == z.domain {
			return
		}
		if z.above[parent] += by; z.above[parent] == 0 {
			delete(z.above, parent)
		}
		name = parent
	}
}

// within tells whether a name is the zone's to answer.
func (z *zone) within(name string) bool {
	return name == z.domain || strings.HasSuffix(name, "."+z.domain)
}

// short tells whether an address is asked for by a name of the cluster without its end,
// and whether it can be nothing else. Resolvers do so last, when none of the domains to
// search had an address. Nobody else is asked then: who has no answer would turn "there is
// none" into a failure. A single label is always taken for such a name, as no domain of one
// has addresses. Where the cluster's own name has an address a resolver would have found it:
// who asks for shop.dev means the domain.
func (z *zone) short(name string, kind uint16) (short, only bool) {
	if kind != dns.TypeA && kind != dns.TypeAAAA {
		return false, false
	}
	if dns.CountLabel(name) == 1 {
		return true, true
	}
	z.mu.RLock()
	defer z.mu.RUnlock()
	for _, end := range []string{"svc.", ""} {
		if r := z.names[name+end+z.domain]; r != nil {
			return true, len(r.addrs) == 0 && r.alias == ""
		}
	}
	return false, false
}

// nothing goes with the answer that there is no such name in any zone of ours.
func (z *zone) nothing(ttl uint32) dns.RR {
	out := soa(z.domain, ttl)
	out.Header().Name = "."
	return out
}

// An answer is what is known of a question.
type answer struct {
	rcode  int
	rrs    []dns.RR
	extra  []dns.RR
	follow string // an alias that leads out of the zone
}

// lookup answers for a name within. ttl is in seconds, pods tells which addresses
// Pods may have.
func (z *zone) lookup(q dns.Question, ttl uint32, pods netip.Prefix) answer {
	name := strings.ToLower(q.Name)
	z.mu.RLock()
	defer z.mu.RUnlock()
	r, there := z.find(name)
	if !there {
		switch {
		case name == z.domain && q.Qtype == dns.TypeSOA:
			return answer{rrs: []dns.RR{soa(z.domain, ttl)}}
		case name == z.domain && q.Qtype == dns.TypeNS:
			return answer{rrs: []dns.RR{&dns.NS{Hdr: head(q.Name, dns.TypeNS, ttl), Ns: "ns.dns." + z.domain}}}
		case z.above[name] > 0:
			return answer{}
		case name == "dns-version."+z.domain:
			if q.Qtype == dns.TypeTXT {
				return answer{rrs: []dns.RR{&dns.TXT{Hdr: head(q.Name, dns.TypeTXT, ttl), Txt: []string{"1.1.0"}}}}
			}
			return answer{}
		}
		return z.podAddress(name, q, ttl, pods)
	}
	if r.alias != "" {
		out := answer{rrs: []dns.RR{&dns.CNAME{Hdr: head(q.Name, dns.TypeCNAME, ttl), Target: r.alias}}}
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
				out.rrs = append(out.rrs, &dns.A{Hdr: head(q.Name, dns.TypeA, ttl), A: a.AsSlice()})
			}
		}
	case dns.TypeAAAA:
		for _, a := range r.addrs {
			if a.Is6() {
				out.rrs = append(out.rrs, &dns.AAAA{Hdr: head(q.Name, dns.TypeAAAA, ttl), AAAA: a.AsSlice()})
			}
		}
	case dns.TypeSRV:
		told := map[string]bool{}
		for _, s := range r.services {
			out.rrs = append(out.rrs, &dns.SRV{Hdr: head(q.Name, dns.TypeSRV, ttl), Weight: 100, Port: s.port, Target: s.target})
			if s.addr.Is4() && !told[s.target] {
				told[s.target] = true
				out.extra = append(out.extra, &dns.A{Hdr: head(s.target, dns.TypeA, ttl), A: s.addr.AsSlice()})
			}
		}
	case dns.TypeANY: // RFC 8482: one is enough
		out.rrs = []dns.RR{&dns.HINFO{Hdr: head(q.Name, dns.TypeHINFO, ttl), Cpu: "RFC8482"}}
	}
	rand.Shuffle(len(out.rrs), func(i, j int) { out.rrs[i], out.rrs[j] = out.rrs[j], out.rrs[i] })
	return out
}

// podAddress answers for 10-64-1-5.default.pod: the address is in the name.
func (z *zone) podAddress(name string, q dns.Question, ttl uint32, pods netip.Prefix) answer {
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
	return answer{rrs: []dns.RR{&dns.A{Hdr: head(q.Name, dns.TypeA, ttl), A: addr.AsSlice()}}}
}

// pointer answers for the name of an address, "5.1.64.10.in-addr.arpa.".
func (z *zone) pointer(addr netip.Addr) (string, bool) {
	z.mu.RLock()
	defer z.mu.RUnlock()
	list := z.reverse[addr]
	if len(list) == 0 {
		return "", false
	}
	return list[0].name, true
}

// soa begins a zone of ours; with an answer that has nothing it says for how long that
// holds (RFC 2308).
func soa(zone string, ttl uint32) dns.RR {
	return &dns.SOA{
		Hdr: head(zone, dns.TypeSOA, ttl), Ns: "ns.dns." + zone, Mbox: "hostmaster." + zone,
		Serial: 1, Refresh: 7200, Retry: 1800, Expire: 86400, Minttl: ttl,
	}
}

// reverseZone is the zone of ours that has the name of an address: the sixteen bits
// that it begins with.
func reverseZone(addr netip.Addr) string {
	b := addr.As4()
	return strconv.Itoa(int(b[1])) + "." + strconv.Itoa(int(b[0])) + ".in-addr.arpa."
}

func head(name string, kind uint16, ttl uint32) dns.RR_Header {
	return dns.RR_Header{Name: name, Rrtype: kind, Class: dns.ClassINET, Ttl: ttl}
}

// reversed reads the address out of a name of the reverse zone.
func reversed(name string) (netip.Addr, bool) {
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
