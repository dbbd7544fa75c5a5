package dataplane

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/dns"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

const (
	// maxServers limits the servers that a node names for one service.
	maxServers = 32
	// otherServers stands for the blocked servers beyond that limit.
	otherServers = "other servers"
)

// A blockedLog has the attempts of local Pods that one Closure has refused. The DataPlane's mu guards it.
type blockedLog struct {
	closure  string                             // UID
	members  map[netip.Addr]bool                // all addresses that the project's Pods have had
	attempts map[string]map[blockedServer]int64 // by service
	partial  bool
}

type blockedServer struct {
	name string
	addr netip.Addr // set if its owner is unknown, because it may turn out to be a member
}

// A countedPod is a fully closed Pod.
type countedPod struct {
	client  dns.ClosedClient
	service string
	log     *blockedLog // nil if the Pod has never been a member
}

func (p countedPod) record(to blockedServer, count int64) {
	if p.log == nil || p.log.members[to.addr] {
		return
	}

	servers := p.log.attempts[p.service]
	if servers == nil {
		servers = map[blockedServer]int64{}
		p.log.attempts[p.service] = servers
	}
	if servers[to] == 0 && len(servers) >= maxServers {
		to = blockedServer{name: otherServers}
	}
	servers[to] += count
}

// syncBlocked updates the logs, the counted Pods and the resolver from closedPods and the members of each
// project. It must precede the table's update. The caller holds mu.
func (t *DataPlane) syncBlocked(members map[string][]netip.Addr) {
	t.syncBlockedLogs(members)

	counted := map[netip.Addr]countedPod{}
	clients := map[netip.Addr]dns.ClosedClient{}
	for uid, level := range t.closedPods {
		if level != fullyClosed {
			continue
		}

		l := t.localPods[uid]
		p := t.countedAs(uid, l, slices.Contains(members[l.namespace], l.Addr))
		counted[l.Addr] = p
		clients[l.Addr] = p.client
	}

	// The counters are by address, so they must be read before an address changes its owner.
	same := func(a, b countedPod) bool { return a.client.ID == b.client.ID && a.log == b.log }
	if !maps.EqualFunc(counted, t.counted, same) {
		t.collectBlocked()
	}
	t.counted = counted
	t.cfg.Names.SetClosed(clients)
}

// countedAs returns the entry of a fully closed Pod. A former member keeps the log of its own Closure.
func (t *DataPlane) countedAs(uid string, l localPod, isMember bool) countedPod {
	p := t.counted[l.Addr]
	wasClosed := p.client.ID == uid
	if !wasClosed {
		p = countedPod{client: dns.ClosedClient{ID: uid}}
	}

	log := t.blocked[l.namespace]
	if !isMember || log == nil || p.log == log {
		return p
	}
	if wasClosed { // it was adopted before this node had its object
		log.partial = true
	}
	return countedPod{client: t.closedClient(uid, l), service: l.labels[labelService], log: log}
}

// syncBlockedLogs keeps one log for each Closure.
func (t *DataPlane) syncBlockedLogs(members map[string][]netip.Addr) {
	maps.DeleteFunc(t.blocked, func(namespace string, log *blockedLog) bool {
		c, exists := t.model.closures[namespace]
		return !exists || c.uid != log.closure
	})

	for namespace, c := range t.model.closures {
		log := t.blocked[namespace]
		if log == nil {
			log = &blockedLog{closure: c.uid, members: map[netip.Addr]bool{}, attempts: map[string]map[blockedServer]int64{}}
			log.partial = !t.initialized && c.isolation != notClosed // the previous agent had the counts
			t.blocked[namespace] = log
		}
		for _, addr := range members[namespace] {
			log.members[addr] = true
		}
	}
}

func (t *DataPlane) closedClient(uid string, l localPod) dns.ClosedClient {
	client := dns.ClosedClient{ID: uid, Namespace: l.namespace}
	pod, _ := t.storedPod(uid, l)
	if pod == nil {
		return client
	}

	client.Hostnames = []string{pod.Name, pod.Spec.Hostname, pod.Annotations[podspec.AnnotationHostname]}
	if t.cfg.Resolv != nil {
		client.Resolv = t.cfg.Resolv(pod)
	}
	return client
}

// collectBlocked moves the counts of the resolver and the kernel to the logs. The caller holds mu.
func (t *DataPlane) collectBlocked() {
	for _, r := range t.cfg.Names.TakeRefused() {
		t.counted[r.Client].record(blockedServer{name: cmp.Or(r.Name, otherServers)}, r.Count)
	}

	attempts, complete, err := t.cfg.Table.TakeBlocked()
	if err != nil {
		t.log.Warn("cannot count blocked connections", "err", err)
	}
	for _, p := range t.counted {
		if !complete && p.log != nil {
			p.log.partial = true
		}
	}
	if len(attempts) > 0 {
		t.recordConnections(attempts)
	}
}

func (t *DataPlane) recordConnections(attempts []loadbalancer.Blocked) {
	servers := t.newDirectory()
	for _, a := range attempts {
		pod := t.counted[a.Pod]
		owner, found := servers.find(a.Protocol, a.To)
		switch {
		case !found:
			pod.record(blockedServer{name: a.To.String(), addr: a.To.Addr()}, a.Count)
		case !owner.belongsTo(pod.client.Namespace):
			pod.record(blockedServer{name: owner.describe(a.To.Port())}, a.Count)
		}
	}
}

// Blocked counts the connections and look-ups that a project's Closure, given by its UID, has refused on
// this node, by service and server. partial is true if some may be missing.
func (t *DataPlane) Blocked(namespace, closure string) (counts map[string]map[string]int64, partial bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	log := t.blocked[namespace]
	if log == nil || log.closure != closure {
		return nil, true
	}
	if len(t.counted) > 0 {
		t.collectBlocked()
	}

	counts = map[string]map[string]int64{}
	for service, servers := range log.attempts {
		maps.DeleteFunc(servers, func(to blockedServer, _ int64) bool { return log.members[to.addr] })
		if len(servers) == 0 {
			continue
		}

		counts[service] = map[string]int64{}
		for to, count := range servers {
			counts[service][to.name] += count
		}
	}
	return counts, log.partial
}
