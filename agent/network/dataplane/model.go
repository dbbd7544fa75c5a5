package dataplane

import (
	"log/slog"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// A model holds the committed objects that define the network. It is updated incrementally.
type model struct {
	self             string       // this node's name
	selfNode         *corev1.Node // this node's object; nil if it does not exist
	ranges           networking.Ranges
	nodes            map[string]node
	services         map[state.Key]*service
	deletedFrontends map[state.Key]map[loadbalancer.Frontend]loadbalancer.Service // frontends of deleted Services, until they are removed from the table
	slices           map[state.Key]*discoveryv1.EndpointSlice
	slicesByService  map[state.Key]map[state.Key]bool // EndpointSlices by Service
	endpointsByNode  map[string]map[state.Key]int     // endpoint counts by node and Service
	addrs            map[netip.Addr]int               // endpoint counts by address
	terminating      int                              // number of terminating endpoints
	policies         map[state.Key]*object.ResolvedNetworkPolicy
	closures         map[string]closure // by namespace
	withheld         map[string]bool    // the namespaces whose Services publish no ports
	pools            map[string]*object.AddressPool
	gateways         map[state.Key]*ingress.GatewayAddress
	gatewayPorts     map[state.Key][]ingress.BoundPort // by Service

	projects       map[string]*projectnetwork.ProjectNetwork // by namespace
	dockerNetworks map[string]*projectnetwork.DockerNetwork
	subnets        map[projectnetwork.Scope]projectnetwork.Subnet
	hostGateways   []netip.Addr // those of the networks of this host's Docker engine
	takenSubnets   []string     // see DataPlane.SetTakenSubnets
}

// A node holds the network settings of a cluster node.
type node struct {
	addr         netip.Addr
	port         uint16 // the agent's port
	blocks       []netip.Prefix
	key          [32]byte // WireGuard public key; zero if encryption is off
	lost         bool
	disconnected bool // has no stream to the leader
	// returns is true if the node sends its Pods' replies back through the node that accepted the
	// client's connection.
	returns bool
	mode    core.PodNetworkMode // empty if the node has no probe namespaces
	// answersProbes is false if probes to the node are expected to fail: the node is down, or has
	// reported that it drops probes.
	answersProbes bool
}

// A service is a Service with its EndpointSlices and its programmed frontends.
type service struct {
	*corev1.Service
	networks  map[string]networking.Membership // its Compose networks
	ipv6      []composenet.Binding
	loopback  []composenet.LoopbackPort
	ipv6Only  map[loadbalancer.Frontend]bool
	slices    []*discoveryv1.EndpointSlice
	frontends map[loadbalancer.Frontend]loadbalancer.Service
}

// modelDiff describes what a batch changed.
type modelDiff struct {
	services  []state.Key // Services to recompute
	removed   []removedEndpoint
	nodes     bool            // a node's address or blocks changed
	liveness  bool            // the set of lost nodes changed
	self      bool            // this node's ingress settings changed
	ownBlocks bool            // this node's blocks changed
	probes    bool            // the set of nodes that answer probes changed
	policies  map[string]bool // the namespaces whose policies changed
	pools     bool
	gateways  bool
	endpoints bool
	unready   bool // an endpoint stopped being ready

	projects     bool // a ProjectNetwork, a DockerNetwork or a DockerProject changed
	hostGateways bool
	openPorts    bool // a Service changed that may open ports of a project
}

func newModel(self string, ranges networking.Ranges) *model {
	return &model{
		self: self, ranges: ranges, nodes: map[string]node{}, services: map[state.Key]*service{}, deletedFrontends: map[state.Key]map[loadbalancer.Frontend]loadbalancer.Service{},
		slices: map[state.Key]*discoveryv1.EndpointSlice{}, slicesByService: map[state.Key]map[state.Key]bool{},
		endpointsByNode: map[string]map[state.Key]int{}, addrs: map[netip.Addr]int{}, policies: map[state.Key]*object.ResolvedNetworkPolicy{},
		closures: map[string]closure{}, withheld: map[string]bool{},
		projects: map[string]*projectnetwork.ProjectNetwork{}, dockerNetworks: map[string]*projectnetwork.DockerNetwork{},
		pools: map[string]*object.AddressPool{}, gateways: map[state.Key]*ingress.GatewayAddress{}, gatewayPorts: map[state.Key][]ingress.BoundPort{},
	}
}

// apply applies one batch. If a row cannot be decoded, its previous version is kept.
func (m *model) apply(b state.Batch, log *slog.Logger) modelDiff {
	n := modelDiff{policies: map[string]bool{}}
	touched := map[state.Key]bool{}
	if b.Reset {
		kept := map[state.Key]bool{}
		for _, row := range b.Puts {
			kept[row.Key] = true
		}
		for _, key := range m.keys() {
			if !kept[key] {
				m.remove(key, &n, touched)
			}
		}
	}
	for _, key := range b.Deletes {
		m.remove(key, &n, touched)
	}
	for _, row := range b.Puts {
		if err := m.put(row, &n, touched); err != nil {
			log.Error("failed to decode object", "key", row.Key, "err", err)
		}
	}
	if n.projects || len(n.policies) > 0 { // a policy marks a copy
		m.updateSubnets(&n)
	}
	if n.nodes {
		for _, key := range m.manualServices() {
			m.collectSlices(key)
			touched[key] = true
		}
	}
	n.services = slices.SortedFunc(maps.Keys(touched), state.Key.Compare)
	n.removed = m.dropInUse(n.removed)
	for i := range n.removed { // only now, because a node's loss may come later in the batch
		e := &n.removed[i]
		if host := m.nodes[e.node]; host.lost {
			e.dead = true
			// Other addresses outlive their endpoint: the host's own, and any in a user's EndpointSlice.
			e.lost = slices.ContainsFunc(host.blocks, func(block netip.Prefix) bool { return block.Contains(e.addr) })
		}
	}
	return n
}

// keys returns the keys of all objects in the model.
func (m *model) keys() []state.Key {
	var out []state.Key
	for name := range m.nodes {
		out = append(out, state.Key{Kind: object.KindNode, Name: name})
	}
	out = slices.AppendSeq(out, maps.Keys(m.services))
	out = slices.AppendSeq(out, maps.Keys(m.slices))
	out = slices.AppendSeq(out, maps.Keys(m.gateways))
	for namespace := range m.closures {
		out = append(out, object.ClosureKey(namespace))
	}
	for namespace := range m.withheld {
		out = append(out, object.DockerProjectKey(namespace))
	}
	for namespace := range m.projects {
		out = append(out, object.ProjectNetworkKey(namespace))
	}
	for name := range m.dockerNetworks {
		out = append(out, state.Key{Kind: object.KindDockerNetwork, Name: name})
	}
	for name := range m.pools {
		out = append(out, state.Key{Kind: object.KindAddressPool, Name: name})
	}
	return slices.AppendSeq(out, maps.Keys(m.policies))
}

func (m *model) put(row *state.Row, n *modelDiff, touched map[state.Key]bool) error {
	switch row.Key.Kind {
	case object.KindNode:
		obj, err := object.Decode[corev1.Node](row)
		if err != nil {
			return err
		}
		m.putNode(row.Key.Name, newNode(obj), n)
		if row.Key.Name == m.self {
			n.self = n.self || m.selfNode == nil || !sameIngress(m.selfNode, obj)
			m.selfNode = obj
		}
	case object.KindService:
		obj, err := object.Decode[corev1.Service](row)
		if err != nil {
			return err
		}
		return m.putService(row.Key, obj, n, touched)
	case object.KindEndpointSlice:
		obj, err := object.Decode[discoveryv1.EndpointSlice](row)
		if err != nil {
			return err
		}
		m.putSlice(row.Key, obj, n, touched)
	case object.KindAddressPool:
		obj, err := object.Decode[object.AddressPool](row)
		if err != nil {
			return err
		}
		m.putPool(row.Key.Name, obj, n, touched)
	case object.KindGatewayAddress:
		obj, err := object.Decode[ingress.GatewayAddress](row)
		if err != nil {
			return err
		}
		m.putGateway(row.Key, obj, n, touched)
	case release.KindClosure:
		obj, err := object.Decode[release.Closure](row)
		if err != nil {
			m.closures[row.Key.Namespace] = closure{uid: row.UID, isolation: fullyClosed}
			return err
		}
		m.closures[row.Key.Namespace] = closure{uid: row.UID, isolation: isolationAt(obj.Stage), members: parseAddrs(obj.Members)}
	case object.KindDockerProject:
		n.projects = true
		return m.putDockerProject(row, touched)
	case object.KindProjectNetwork:
		obj, err := object.Decode[projectnetwork.ProjectNetwork](row)
		if err != nil {
			return err
		}
		m.putProject(row.Key.Namespace, obj, n, touched)
	case object.KindDockerNetwork:
		obj, err := object.Decode[projectnetwork.DockerNetwork](row)
		if err != nil {
			return err
		}
		m.putDockerNetwork(row.Key.Name, obj, n)
	case object.KindResolvedNetworkPolicy:
		obj, err := object.Decode[object.ResolvedNetworkPolicy](row)
		if err != nil {
			return err
		}
		m.policies[row.Key] = obj
		n.policies[row.Key.Namespace] = true
	}
	return nil
}

func (m *model) putService(key state.Key, obj *corev1.Service, n *modelDiff, touched map[state.Key]bool) error {
	next := &service{Service: obj, ipv6Only: ipv6OnlyPorts(obj)}
	if networking.AllPorts(obj) {
		var err error
		if next.networks, err = networking.Memberships(obj); err != nil {
			return err
		}
		next.ipv6, _ = composenet.ParseBindings(obj.Annotations[composenet.AnnotationIPv6Ports]) // an invalid list opens nothing
		next.loopback = composenet.ParseLoopbackPorts(obj.Annotations[composenet.AnnotationLoopbackPorts])
	}

	if old := m.services[key]; old != nil {
		next.frontends = old.frontends
		next.slices = old.slices
	} else {
		next.frontends = m.deletedFrontends[key]
		delete(m.deletedFrontends, key)
	}

	m.services[key] = next
	m.collectSlices(key)
	touched[key] = true
	n.openPorts = n.openPorts || m.projects[key.Namespace] != nil
	return nil
}

func (m *model) remove(key state.Key, n *modelDiff, touched map[state.Key]bool) {
	switch key.Kind {
	case object.KindNode:
		if _, exists := m.nodes[key.Name]; exists {
			delete(m.nodes, key.Name)
			n.nodes = true
			n.liveness = true
		}
	case object.KindService:
		if old := m.services[key]; old != nil {
			m.deletedFrontends[key] = old.frontends
			delete(m.services, key)
			n.openPorts = n.openPorts || m.projects[key.Namespace] != nil
			touched[key] = true
		}
	case object.KindEndpointSlice:
		m.putSlice(key, nil, n, touched)
	case object.KindAddressPool:
		m.putPool(key.Name, nil, n, touched)
	case object.KindGatewayAddress:
		m.putGateway(key, nil, n, touched)
	case release.KindClosure:
		delete(m.closures, key.Namespace)
	case object.KindDockerProject:
		n.projects = true
		m.withhold(key.Namespace, false, touched)
	case object.KindProjectNetwork:
		m.putProject(key.Namespace, nil, n, touched)
	case object.KindDockerNetwork:
		m.putDockerNetwork(key.Name, nil, n)
	case object.KindResolvedNetworkPolicy:
		if m.policies[key] != nil {
			delete(m.policies, key)
			n.policies[key.Namespace] = true
		}
	}
}

func newNode(obj *corev1.Node) node {
	out := node{blocks: object.PodCIDRs(obj)}
	if at, err := netip.ParseAddrPort(obj.Annotations[object.AnnotationAdvertise]); err == nil {
		out.addr = at.Addr().Unmap()
		out.port = at.Port()
	}
	out.key = object.TunnelKey(obj)
	out.returns = slices.ContainsFunc(obj.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Type == networking.AddressReturn })
	if c := core.NodeCondition(obj, corev1.NodeReady); c.Status == corev1.ConditionUnknown {
		out.lost = c.Reason == object.ReasonNodeLost
		out.disconnected = c.Reason == object.ReasonDisconnected
	}
	out.mode = core.PodNetworkOf(obj)
	up := core.NodeCondition(obj, corev1.NodeReady).Status == corev1.ConditionTrue || core.NodeCondition(obj, corev1.NodeReady).Reason == core.ReasonSuspect
	out.answersProbes = out.mode != "" && up && !core.BlocksProbes(core.NodeCondition(obj, corev1.NodeNetworkUnavailable).Reason)
	return out
}

func (m *model) putNode(name string, next node, n *modelDiff) {
	old, exists := m.nodes[name]
	m.nodes[name] = next
	if !exists || old.addr != next.addr || old.port != next.port || old.key != next.key || old.returns != next.returns || old.mode != next.mode || !slices.Equal(old.blocks, next.blocks) {
		n.nodes = true
	}
	n.ownBlocks = n.ownBlocks || name == m.self && !slices.Equal(old.blocks, next.blocks)
	n.probes = n.probes || old.answersProbes != next.answersProbes
	n.liveness = n.liveness || old.lost != next.lost || old.disconnected != next.disconnected
}

// putSlice updates an EndpointSlice, or deletes it if slice is nil.
func (m *model) putSlice(key state.Key, slice *discoveryv1.EndpointSlice, n *modelDiff, touched map[state.Key]bool) {
	n.endpoints = true
	old := m.slices[key]
	n.unready = n.unready || old != nil && slice != nil && becameUnready(old, slice)
	if old != nil {
		owner := serviceKey(old)
		delete(m.slices, key)
		delete(m.slicesByService[owner], key)
		n.removed = append(n.removed, m.count(owner, old, -1)...)
		m.collectSlices(owner)
		touched[owner] = true
	}
	if slice != nil {
		owner := serviceKey(slice)
		m.slices[key] = slice
		if m.slicesByService[owner] == nil {
			m.slicesByService[owner] = map[state.Key]bool{}
		}
		m.slicesByService[owner][key] = true
		m.count(owner, slice, 1)
		m.collectSlices(owner)
		touched[owner] = true
	}
}

// becameUnready reports whether an endpoint was serving in old, and is listed in cur but no longer
// serving. Unlike Ready, Serving does not depend on publishNotReadyAddresses.
func becameUnready(old, cur *discoveryv1.EndpointSlice) bool {
	return slices.ContainsFunc(cur.Endpoints, func(e discoveryv1.Endpoint) bool {
		return !isTrue(e.Conditions.Serving) && slices.ContainsFunc(old.Endpoints, func(before discoveryv1.Endpoint) bool {
			return isTrue(before.Conditions.Serving) && slices.Equal(before.Addresses, e.Addresses)
		})
	})
}

// count adds delta to the endpoint counts for s, and returns its endpoints as candidates for
// removal.
func (m *model) count(owner state.Key, s *discoveryv1.EndpointSlice, delta int) []removedEndpoint {
	var out []removedEndpoint
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		if isTrue(e.Conditions.Terminating) {
			m.terminating += delta
		}
		if e.NodeName != nil {
			if m.endpointsByNode[*e.NodeName] == nil {
				m.endpointsByNode[*e.NodeName] = map[state.Key]int{}
			}

			m.endpointsByNode[*e.NodeName][owner] += delta
			if m.endpointsByNode[*e.NodeName][owner] == 0 {
				delete(m.endpointsByNode[*e.NodeName], owner)
			}
		}
		if addr, ok := endpointAddr(e); ok {
			m.addrs[addr] += delta
			if m.addrs[addr] == 0 {
				delete(m.addrs, addr)
			}
			out = append(out, removedEndpoint{addr: addr, node: nodeName(e), dead: isTrue(e.Conditions.Terminating)})
		}
	}
	return out
}

// collectSlices rebuilds a Service's list of EndpointSlices.
func (m *model) collectSlices(owner state.Key) {
	s := m.services[owner]
	if s == nil {
		return
	}
	s.slices = nil
	for _, key := range slices.SortedFunc(maps.Keys(m.slicesByService[owner]), state.Key.Compare) {
		if slice := m.slices[key]; networking.Selected(slice) {
			s.slices = append(s.slices, slice)
		} else if len(s.Spec.Selector) == 0 {
			s.slices = append(s.slices, m.allowed(slice))
		}
	}
}

// allowed returns a user-managed EndpointSlice without the endpoints that Services must not target.
// A node may have joined, or a Pod may have been deleted, since the slice was validated.
func (m *model) allowed(s *discoveryv1.EndpointSlice) *discoveryv1.EndpointSlice {
	nodes := m.addresses()
	pods := networking.PodAddresses(s.Annotations)
	out := *s
	out.Endpoints = slices.DeleteFunc(slices.Clone(s.Endpoints), func(e discoveryv1.Endpoint) bool {
		addr, ok := endpointAddr(&e)
		return !ok || slices.Contains(nodes, addr) || m.ranges.Pods().Contains(addr) && !slices.Contains(pods, addr.String())
	})
	return &out
}

// manualServices returns the Services that have user-managed EndpointSlices.
func (m *model) manualServices() []state.Key {
	var out []state.Key
	for _, slice := range m.slices {
		if !networking.Selected(slice) {
			out = append(out, serviceKey(slice))
		}
	}
	return out
}

func serviceKey(s *discoveryv1.EndpointSlice) state.Key {
	return state.Key{Kind: object.KindService, Namespace: s.Namespace, Name: s.Labels[object.LabelServiceName]}
}

func endpointAddr(e *discoveryv1.Endpoint) (netip.Addr, bool) {
	if len(e.Addresses) == 0 {
		return netip.Addr{}, false
	}
	addr, err := netip.ParseAddr(e.Addresses[0])
	return addr, err == nil && addr.Is4()
}

// servicesOn returns the Services with endpoints on a node.
func (m *model) servicesOn(node string) []state.Key {
	return slices.SortedFunc(maps.Keys(m.endpointsByNode[node]), state.Key.Compare)
}

// all lists every Service.
func (m *model) all() []state.Key {
	return slices.SortedFunc(maps.Keys(m.services), state.Key.Compare)
}

// balanced returns the Services that are exposed externally on their own ports.
func (m *model) balanced() []state.Key {
	var out []state.Key
	for key, s := range m.services {
		if networking.Balanced(s.Service) || networking.Translated(s.Service) {
			out = append(out, key)
		}
	}
	return out
}

// sameIngress reports whether two versions of a Node accept the same external traffic.
func sameIngress(a, b *corev1.Node) bool {
	return networking.AcceptsIngress(a) == networking.AcceptsIngress(b) && slices.Equal(networking.Listeners(a), networking.Listeners(b))
}

// addresses returns the sorted addresses of all nodes.
func (m *model) addresses() []netip.Addr {
	var out []netip.Addr
	for _, n := range m.nodes {
		if n.addr.IsValid() {
			out = append(out, n.addr)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// dropInUse removes from list the addresses that still belong to an endpoint.
func (m *model) dropInUse(list []removedEndpoint) []removedEndpoint {
	return slices.DeleteFunc(list, func(e removedEndpoint) bool { return m.addrs[e.addr] > 0 })
}

func isTrue(b *bool) bool { return b != nil && *b }

func unique(keys []state.Key) []state.Key {
	slices.SortFunc(keys, state.Key.Compare)
	return slices.Compact(keys)
}
