package dataplane

import (
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/router"
)

// suspectDownAfter is how long a node must stay suspect before the router cancels the requests in
// progress on that node. It rarely elapses: a healthy node refutes the suspicion sooner, and the
// leader, if there is one, declares a failed node lost sooner.
const suspectDownAfter = 5 * time.Second

// backendFeed tracks the Service ports that the HTTP router uses. It is guarded by the DataPlane's
// mu.
type backendFeed struct {
	watched      map[state.Key]map[string]*watchedBackend // by Service and backend key
	dirty        map[state.Key]bool                       // Services to recompute
	outside      map[state.Key]*outsideHost               // for the keys in watched that are hosts
	outsideAdded notify.Signal
	changed      notify.Signal
	version      uint64               // see BackendsVersion
	suspectSince map[string]time.Time // by node
	recheck      *time.Timer          // pending while a node has been suspect for less than suspectDownAfter
}

// A watchedBackend is one Service port that the router uses.
type watchedBackend struct {
	port    string          // name or number
	ingress string          // set if each Pod may have its own port for this Ingress
	last    *router.Backend // the result that Backends last returned
	// nodes maps each endpoint to its node. The leader may delete a node's endpoints in the same
	// batch that declares the node lost, and the router must still mark them as down.
	nodes map[netip.AddrPort]string
}

func newBackendFeed() backendFeed {
	return backendFeed{
		watched: map[state.Key]map[string]*watchedBackend{}, dirty: map[state.Key]bool{}, changed: notify.New(),
		suspectSince: map[string]time.Time{}, outside: map[state.Key]*outsideHost{}, outsideAdded: notify.New(),
	}
}

// Initialized returns a channel that is closed once the network has been programmed.
func (t *DataPlane) Initialized() <-chan struct{} { return t.ready }

// BackendsVersion returns the log index of the last change to a Service or its endpoints.
func (t *DataPlane) BackendsVersion() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.backends.version
}

// observe records the changes in a batch for BackendsVersion.
func (f *backendFeed) observe(b state.Batch) {
	relevant := func(key state.Key) bool {
		return key.Kind == object.KindService || key.Kind == object.KindEndpointSlice || key.Kind == release.KindClosure
	}
	for _, row := range b.Puts {
		if relevant(row.Key) {
			f.version = max(f.version, row.Version)
		}
	}
	if slices.ContainsFunc(b.Deletes, relevant) {
		f.version = b.Index
	}
}

// CaughtUp reports whether every watched object in the local state has been applied. It scans all
// of those objects.
func (t *DataPlane) CaughtUp() bool {
	t.mu.Lock()
	index := t.index
	t.mu.Unlock()
	for _, sel := range t.selectors() {
		if slices.ContainsFunc(t.cfg.Replica.Store().List(sel.Kind, "", ""), func(row *state.Row) bool { return row.Version > index }) {
			return false
		}
	}
	return true
}

// BackendsChanged returns a channel that is signaled when Backends may have changes to return.
func (t *DataPlane) BackendsChanged() <-chan struct{} { return t.backends.changed }

// Backends starts watching the backends in add and stops watching those in drop. It returns the
// watched backends that are new or have changed since the previous call. Backends are identified by
// the keys that route.Rule.Backend uses.
func (t *DataPlane) Backends(add, drop []string) map[string]*router.Backend {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := &t.backends
	for _, name := range drop {
		key, _ := parseBackend(name)
		delete(f.watched[key], name)
		if len(f.watched[key]) == 0 {
			delete(f.watched, key)
		}
	}
	for _, name := range add {
		key, port := parseBackend(name)
		if f.watched[key] == nil {
			f.watched[key] = map[string]*watchedBackend{}
		}
		port, ingress, _ := strings.Cut(port, route.IngressSeparator)
		f.watched[key][name] = &watchedBackend{port: port, ingress: ingress}
		f.dirty[key] = true
	}
	out := map[string]*router.Backend{}
	for key := range f.dirty {
		for name, w := range f.watched[key] {
			var b *router.Backend
			if host, ok := route.CutOutsideHost(key.Name); ok {
				b = t.outsideBackend(key, host, w.port)
			} else {
				b = t.backend(t.model.services[key], w)
				if t.holdsBackend(key, len(b.Endpoints)) {
					b = &router.Backend{Down: b.Down, Protocol: b.Protocol, Wakeable: true, Held: true}
				}
			}
			if w.last == nil || !sameBackend(w.last, b) {
				out[name] = b
				w.last = b
			}
		}
	}
	clear(f.dirty)
	return out
}

func parseBackend(name string) (service state.Key, port string) {
	name, port, _ = strings.Cut(name, ":")
	namespace, name, _ := strings.Cut(name, "/")
	return state.Key{Kind: object.KindService, Namespace: namespace, Name: name}, port
}

func sameBackend(a, b *router.Backend) bool {
	return slices.Equal(a.Endpoints, b.Endpoints) && slices.Equal(a.Down, b.Down) && a.Protocol == b.Protocol && a.Wakeable == b.Wakeable &&
		a.Held == b.Held && ptr.Equal(a.Outside, b.Outside)
}

// touchBackends schedules the backends of the given Services for recomputation. The caller holds
// mu.
func (t *DataPlane) touchBackends(services ...state.Key) {
	for _, key := range services {
		if t.backends.watched[key] != nil {
			t.backends.dirty[key] = true
			t.backends.changed.Notify()
		}
	}
}

// touchAllBackends schedules all backends for recomputation. The caller holds mu.
func (t *DataPlane) touchAllBackends() {
	t.touchBackends(slices.Collect(maps.Keys(t.backends.watched))...)
}

// backend computes the router's view of one port of s. s is nil if the Service does not exist. An
// ExternalName Service gets no endpoints, because the router would otherwise connect from the node
// to an address that the Service's author controls.
func (t *DataPlane) backend(s *service, w *watchedBackend) *router.Backend {
	b := &router.Backend{}
	nodes := map[netip.AddrPort]string{}
	if s != nil && s.Spec.Type != corev1.ServiceTypeExternalName {
		port := servicePort(s, w.port)
		targets := t.backendTargets(s, port, w)
		ready, fallback := t.targets(s)
		b.Endpoints = t.model.admitted(s, orFallback(targets(ready), targets(fallback)))
		b.Wakeable = t.wakeable(s) && (len(ready) == 0 || len(b.Endpoints) > 0) // do not wait if a policy blocks all ready Pods
		if port != nil && port.AppProtocol != nil {
			b.Protocol = appProtocols[strings.ToLower(*port.AppProtocol)]
		}
		for _, slice := range s.slices {
			for i := range slice.Endpoints {
				e := &slice.Endpoints[i]
				if addr, ok := endpointAddr(e); ok {
					for _, target := range targets([]candidate{{e, slice, addr}}) {
						nodes[target] = nodeName(e)
					}
				}
			}
		}
	}
	for target, node := range w.nodes {
		if _, listed := nodes[target]; !listed && (t.model.nodes[node].lost || t.suspect[node]) {
			nodes[target] = node
		}
	}
	for target, node := range nodes {
		if t.unreachable(node) && !slices.Contains(b.Endpoints, target) {
			b.Down = append(b.Down, target)
		}
	}
	slices.SortFunc(b.Down, netip.AddrPort.Compare)
	w.nodes = nodes
	return b
}

// appProtocols maps a port's appProtocol to the protocol that the router speaks. Other values mean
// HTTP/1.1.
var appProtocols = map[string]route.Protocol{
	"kubernetes.io/h2c": route.H2C, "h2c": route.H2C, "grpc": route.H2C,
	"kubernetes.io/wss": route.HTTPS, "wss": route.HTTPS, "https": route.HTTPS,
	"h2": route.H2, "grpcs": route.H2,
}

// servicePort returns the TCP port of s with the given name or number, or nil.
func servicePort(s *service, port string) *corev1.ServicePort {
	for i := range s.Spec.Ports {
		p := &s.Spec.Ports[i]
		if (p.Protocol == "" || p.Protocol == corev1.ProtocolTCP) && (p.Name == port || strconv.Itoa(int(p.Port)) == port) {
			return p
		}
	}
	return nil
}

// backendTargets returns a function that lists the sorted addresses at which the router reaches some
// candidates. If port is nil, the list is empty unless the Service forwards all ports.
func (t *DataPlane) backendTargets(s *service, port *corev1.ServicePort, w *watchedBackend) func([]candidate) []netip.AddrPort {
	if port != nil {
		return func(list []candidate) []netip.AddrPort {
			all, _ := t.endpoints(list, port)
			return all
		}
	}

	number, err := strconv.ParseUint(w.port, 10, 16)
	if err != nil || !networking.AllPorts(s.Service) {
		return func([]candidate) []netip.AddrPort { return nil }
	}

	ports := routePorts(s, w.ingress, uint16(number))
	return func(list []candidate) []netip.AddrPort {
		var out []netip.AddrPort
		for _, c := range list {
			if own, ok := ports[c.slice]; ok {
				out = append(out, netip.AddrPortFrom(c.addr, own))
			}
		}
		slices.SortFunc(out, netip.AddrPort.Compare)
		return slices.Compact(out)
	}
}

// unreachable reports whether requests in progress on a node should be canceled. The caller holds
// mu.
func (t *DataPlane) unreachable(node string) bool {
	f := &t.backends
	since, suspect := f.suspectSince[node]
	switch {
	case node == t.cfg.Node:
		return false
	case t.model.nodes[node].lost, suspect && time.Since(since) >= suspectDownAfter:
		return true
	case suspect && f.recheck == nil:
		f.recheck = time.AfterFunc(time.Until(since.Add(suspectDownAfter)), func() {
			t.mu.Lock()
			defer t.mu.Unlock()
			f.recheck = nil
			t.touchAllBackends()
		})
	}
	return false
}

// setSuspects records when each node became suspect.
func (f *backendFeed) setSuspects(suspects map[string]bool) {
	maps.DeleteFunc(f.suspectSince, func(node string, _ time.Time) bool { return !suspects[node] })
	for node := range suspects {
		if _, known := f.suspectSince[node]; !known {
			f.suspectSince[node] = time.Now()
		}
	}
}
