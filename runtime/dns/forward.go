package dns

import (
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/singleflight"
)

const (
	maxCached       = 10_000  // cached responses
	maxBytes        = 4 << 20 // total size of the cache
	maxCacheTTL     = 30 * time.Second
	failureCacheTTL = time.Second // how long failed lookups are cached
)

// forwarder sends queries to the upstreams. It merges concurrent identical queries and caches the
// responses.
type forwarder struct {
	cfg    Config
	flight singleflight.Group
	now    func() time.Time

	mu       sync.Mutex
	cache    map[dns.Question]cacheEntry
	bytes    int                // total size of the cache
	last     string             // upstream that answered most recently
	inFlight map[netip.Addr]int // in-flight queries by client
}

type cacheEntry struct {
	msg     *dns.Msg // nil if no upstream could answer
	created time.Time
	expires time.Time
	bytes   int
}

func newForwarder(cfg Config) *forwarder {
	return &forwarder{cfg: cfg, now: time.Now, cache: map[dns.Question]cacheEntry{}, inFlight: map[netip.Addr]int{}}
}

// resolve returns the response to req, or nil if there is none. The caller must not modify it.
func (f *forwarder) resolve(src netip.Addr, req *dns.Msg) *dns.Msg {
	q := req.Question[0]
	q.Name = strings.ToLower(q.Name)
	f.mu.Lock()
	now := f.now()
	if k, ok := f.cache[q]; ok && now.Before(k.expires) {
		f.mu.Unlock()
		return k.response(now, req.Question[0].Name)
	}
	if f.inFlight[src] >= maxForwardsPerClient {
		f.mu.Unlock()
		return nil
	}
	f.inFlight[src]++
	f.mu.Unlock()
	defer func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.inFlight[src]--
		if f.inFlight[src] == 0 {
			delete(f.inFlight, src)
		}
	}()
	found, _, _ := f.flight.Do(q.String(), func() (any, error) {
		f.mu.Lock()
		k, ok := f.cache[q]
		f.mu.Unlock()
		if ok && now.Before(k.expires) { // another query has filled the cache in the meantime
			return k.msg, nil
		}
		msg, responded := f.queryAll(q)
		if responded { // do not cache timeouts: a retry may succeed after packet loss
			f.store(q, msg)
		}
		return msg, nil
	})
	msg, _ := found.(*dns.Msg)
	if msg == nil {
		return nil
	}
	return cacheEntry{msg: msg, created: now}.response(now, req.Question[0].Name)
}

// store caches a response until the lowest TTL among its records expires.
func (f *forwarder) store(q dns.Question, msg *dns.Msg) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := f.now()
	entry := cacheEntry{msg: msg, created: now, expires: now.Add(cacheTTL(msg)), bytes: len(q.Name)}
	if msg != nil {
		entry.bytes += msg.Len()
	}
	f.evict(q)
	for old := range f.cache { // evict in random order
		if len(f.cache) < maxCached && f.bytes+entry.bytes <= maxBytes {
			break
		}
		f.evict(old)
	}
	f.cache[q] = entry
	f.bytes += entry.bytes
}

// evict removes a query from the cache. The caller must hold mu.
func (f *forwarder) evict(q dns.Question) {
	f.bytes -= f.cache[q].bytes
	delete(f.cache, q)
}

func cacheTTL(msg *dns.Msg) time.Duration {
	if msg == nil {
		return failureCacheTTL
	}
	lowest := maxCacheTTL
	for _, rr := range append(append([]dns.RR{}, msg.Answer...), msg.Ns...) {
		ttl := time.Duration(rr.Header().Ttl) * time.Second
		if soa, ok := rr.(*dns.SOA); ok {
			ttl = min(ttl, time.Duration(soa.Minttl)*time.Second)
		}
		lowest = min(lowest, ttl)
	}
	if len(msg.Answer)+len(msg.Ns) == 0 || msg.Truncated {
		return failureCacheTTL
	}
	return lowest
}

// response returns a copy of the cached response, with the TTLs reduced by the time spent in the
// cache. Records for name use the same capitalization as name.
func (k cacheEntry) response(now time.Time, name string) *dns.Msg {
	if k.msg == nil {
		return nil
	}
	out := k.msg.Copy()
	age := uint32(max(0, now.Sub(k.created)/time.Second))
	for _, list := range [][]dns.RR{out.Answer, out.Ns, out.Extra} {
		for _, rr := range list {
			h := rr.Header()
			if h.Rrtype == dns.TypeOPT {
				continue
			}
			h.Ttl -= min(h.Ttl, age)
			if strings.EqualFold(h.Name, name) {
				h.Name = name
			}
		}
	}
	return out
}
