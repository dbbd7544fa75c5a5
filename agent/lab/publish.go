package lab

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The forwarder exposes Services on the host's loopback interface: their node ports, published
// ports and load balancer ports. While an Ingress or a Gateway uses the router's ports, the
// forwarder also exposes those. There is one watch for each of the three kinds.
const (
	publishInterval = time.Second // retry interval for ports that are in use and agents that are down
	publishFile     = "published.json"
)

// portForward is a port on the host's loopback interface that is forwarded to a Service.
type portForward struct {
	Port    int32  `json:"port"`
	Service string `json:"service"`           // namespace/name; empty for the router
	Error   string `json:"trouble,omitempty"` // why the port is not forwarded; empty on success

	addr     string // the Service's address as seen from a node; if empty, nodePort is used
	nodePort int32  // port to dial on the node's own address
}

// publisher maintains the port forwards of a lab.
type publisher struct {
	name string
	log  *slog.Logger

	open         map[int32]*openForward
	loggedErrors map[portForward]string // errors that were already logged
	saved        string                 // the contents last written to publishFile
}

type openForward struct {
	portForward
	listener net.Listener
	cancel   context.CancelFunc
	done     chan struct{}
}

// run keeps the port forwards in sync with the cluster's Services until ctx is done. While no agent
// responds, the existing forwards stay open.
func (p *publisher) run(ctx context.Context) error {
	p.open = map[int32]*openForward{}
	defer func() {
		for _, o := range p.open {
			o.close()
		}
	}()
	serviceUpdates := make(chan []portForward)
	routerUpdates := make(chan []portForward)
	gatewayUpdates := make(chan []portForward)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { p.follow(ctx, (*Lab).followServices, serviceUpdates) })
	wg.Go(func() { p.follow(ctx, (*Lab).followIngresses, routerUpdates) })
	wg.Go(func() { p.follow(ctx, (*Lab).followGateways, gatewayUpdates) })
	ticker := time.NewTicker(publishInterval)
	defer ticker.Stop()
	var services, ingresses, gateways []portForward
	for {
		select {
		case <-ctx.Done():
			return nil
		case services = <-serviceUpdates:
		case ingresses = <-routerUpdates:
		case gateways = <-gatewayUpdates:
		case <-ticker.C:
			if len(p.loggedErrors) == 0 {
				continue
			}
		}
		router := ingresses
		if router == nil {
			router = gateways
		}
		if err := p.set(ctx, filepath.Join(rootDir, p.name), assignPorts(slices.Concat(services, router))); err != nil {
			p.log.Warn("cannot save published ports", "err", err)
		}
	}
}

// A watchFunc watches objects through a node and sends the desired port forwards after each change,
// until the watch fails.
type watchFunc func(l *Lab, ctx context.Context, n *node, updates chan<- []portForward) error

// follow runs watch until ctx is done, and moves to the next node whenever the watch fails.
func (p *publisher) follow(ctx context.Context, watch watchFunc, updates chan<- []portForward) {
	for ; ctx.Err() == nil; sleep(ctx, publishInterval) {
		l, err := Load(p.name)
		if err != nil {
			continue // the lab is being deleted
		}
		for _, n := range l.Nodes {
			if n.Killed || l.held(n) || l.removed(n) {
				continue
			}
			if err := watch(l, ctx, n, updates); err != nil && ctx.Err() == nil {
				p.log.Debug("watch ended", "node", n.Name, "err", err)
			}
		}
	}
}

func (l *Lab) followServices(ctx context.Context, n *node, updates chan<- []portForward) error {
	return watchForwards(ctx, l, n, "services", portForwards, updates)
}

func (l *Lab) followIngresses(ctx context.Context, n *node, updates chan<- []portForward) error {
	return watchForwards(ctx, l, n, "ingresses", l.routerForwards, updates)
}

func (l *Lab) followGateways(ctx context.Context, n *node, updates chan<- []portForward) error {
	return watchForwards(ctx, l, n, builtin.Gateways, l.gatewayForwards, updates)
}

// watchForwards implements a watchFunc for one kind.
func watchForwards[T any, P interface {
	*T
	metav1.Object
}](ctx context.Context, l *Lab, n *node, kind string, forwards func([]T) []portForward, updates chan<- []portForward) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	client, closeClient := l.client(n)
	defer closeClient()
	wg.Go(func() { newHealthChecker().monitor(ctx, l, n, nil, cancel) })
	stream, err := client.Watch(ctx, &skeinv1.GetRequest{Kind: kind, AllNamespaces: true, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // Receive has reported any error
	objects := map[string]T{}
	for {
		change, err := stream.Receive()
		if err != nil {
			return err
		}
		if change.GetReset_() {
			clear(objects)
		}
		for _, key := range change.GetDeleted() {
			delete(objects, key)
		}
		if doc := change.GetDocument(); len(doc) > 0 {
			obj := P(new(T))
			if err := json.Unmarshal(doc, obj); err != nil {
				return fmt.Errorf("decode %s: %w", kind, err)
			}
			objects[obj.GetNamespace()+"/"+obj.GetName()] = *obj
		}
		if !change.GetSynced() {
			continue
		}
		select {
		case updates <- forwards(slices.Collect(maps.Values(objects))):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// set opens and closes listeners to match want, and records the result in dir. Entries that already
// have an error are only recorded.
func (p *publisher) set(ctx context.Context, dir string, want []portForward) error {
	for port, o := range p.open {
		if !slices.Contains(want, o.portForward) {
			o.close()
			delete(p.open, port)
		}
	}
	errs := map[portForward]string{}
	list := make([]portForward, 0, len(want))
	for _, o := range want {
		key := o
		if o.Error == "" && p.open[o.Port] == nil {
			ln, err := net.Listen("tcp4", loopback(int(o.Port)))
			if err != nil {
				o.Error = err.Error()
			} else {
				p.serve(ctx, ln, o)
			}
		}
		if o.Error != "" {
			errs[key] = o.Error
			if p.loggedErrors[key] != o.Error { // retry every time, but log once
				p.log.Warn("cannot publish port", "port", o.Port, "service", o.Service, "err", o.Error)
			}
		}
		list = append(list, o)
	}
	p.loggedErrors = errs
	text, err := json.Marshal(list)
	if err != nil || string(text) == p.saved {
		return err
	}
	if err := atomicfile.WriteUnsynced(filepath.Join(dir, publishFile), text); err != nil {
		return err
	}
	p.saved = string(text)
	return nil
}

func (p *publisher) serve(ctx context.Context, ln net.Listener, o portForward) {
	ctx, cancel := context.WithCancel(ctx)
	fwd := &openForward{portForward: o, listener: ln, cancel: cancel, done: make(chan struct{})}
	p.open[o.Port] = fwd
	prx := &proxy{name: p.name, log: p.log, target: func(n *node) string {
		if o.addr != "" {
			return o.addr
		}
		return netip.AddrPortFrom(n.addr(), uint16(o.nodePort)).String()
	}}
	go func() {
		defer close(fwd.done)
		if err := prx.serve(ctx, ln); err != nil && !errors.Is(err, net.ErrClosed) {
			p.log.Warn("listener of published port failed", "port", o.Port, "err", err)
		}
	}()
}

// close returns when the port is free. Only the first call to the listener's Close waits for that.
// cancel would make the first call on another goroutine, so close calls Close before cancel.
func (o *openForward) close() {
	_ = o.listener.Close()
	o.cancel()
	<-o.done
}

// portForwards returns the forwards for services, sorted by port. If several Services claim a port,
// node ports take precedence because the cluster assigned them, then published ports (oldest
// Service first), then load balancers. The other forwards for that port are returned with an error.
func portForwards(services []corev1.Service) []portForward {
	slices.SortFunc(services, func(a, b corev1.Service) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(serviceKey(&a), serviceKey(&b)))
	})
	var out []portForward
	for i := range services {
		for _, p := range services[i].Spec.Ports {
			if p.NodePort > 0 && p.Protocol == corev1.ProtocolTCP {
				out = append(out, portForward{Port: p.NodePort, Service: serviceKey(&services[i]), nodePort: p.NodePort})
			}
		}
	}
	for i := range services {
		s := &services[i]
		ports, err := networking.Published(s)
		if err != nil || s.Spec.ClusterIP == "" {
			continue // the Service passed validation and will get an address later
		}
		for _, p := range ports {
			out = append(out, portForward{Port: p.Host, Service: serviceKey(s), addr: net.JoinHostPort(s.Spec.ClusterIP, fmt.Sprint(p.Port.Port))})
		}
	}
	for i := range services {
		s := &services[i]
		if !networking.Balanced(s) || networking.AwaitsPorts(s) || s.Spec.ClusterIP == "" {
			continue
		}
		for _, p := range s.Spec.Ports { // nodes also serve these ports on their own loopback
			isDuplicate := func(o portForward) bool { return o.Port == p.Port && o.Service == serviceKey(s) }
			if p.Protocol == corev1.ProtocolTCP && !slices.ContainsFunc(out, isDuplicate) {
				out = append(out, portForward{Port: p.Port, Service: serviceKey(s), addr: net.JoinHostPort(s.Spec.ClusterIP, fmt.Sprint(p.Port))})
			}
		}
	}
	return assignPorts(out)
}

// routerForwards returns the forwards for the router's ports, or nil if there are no Ingresses.
func (l *Lab) routerForwards(ingresses []networkingv1.Ingress) []portForward {
	if len(ingresses) == 0 {
		return nil
	}
	var addresses []string
	for i := range ingresses {
		for _, status := range ingresses[i].Status.LoadBalancer.Ingress {
			addresses = append(addresses, status.IP)
		}
	}
	return l.routerForwardsTo(addresses)
}

// gatewayForwards returns the forwards for the router's ports, or nil if no Gateway uses them. Only
// such Gateways claim hosts. The other ports of Gateways have Services.
func (l *Lab) gatewayForwards(gateways []gatewayv1.Gateway) []portForward {
	gateways = slices.DeleteFunc(gateways, func(g gatewayv1.Gateway) bool { return g.Annotations[ingress.AnnotationClaims] == "" })
	if len(gateways) == 0 {
		return nil
	}
	var addresses []string
	for i := range gateways {
		for _, address := range gateways[i].Status.Addresses {
			addresses = append(addresses, address.Value)
		}
	}
	return l.routerForwardsTo(addresses)
}

func (l *Lab) routerForwardsTo(addresses []string) []portForward {
	out := []portForward{{Port: 80, nodePort: 80}, {Port: 443, nodePort: 443}}
	for _, ip := range addresses {
		if ip != "" && !slices.ContainsFunc(l.Nodes, func(n *node) bool { return n.addr().String() == ip }) { // a pool address
			out[0].addr = net.JoinHostPort(ip, "80")
			out[1].addr = net.JoinHostPort(ip, "443")
		}
	}
	return out
}

// assignPorts gives each port to the first forward that claims it, and sets an error on the others.
// It sorts the slice by port.
func assignPorts(out []portForward) []portForward {
	owners := map[int32]string{}
	for i := range out {
		if owner, taken := owners[out[i].Port]; taken {
			out[i].Error = "port is used by service " + owner
		} else {
			owners[out[i].Port] = out[i].Service
		}
	}
	slices.SortStableFunc(out, func(a, b portForward) int { return cmp.Compare(a.Port, b.Port) })
	return out
}

func serviceKey(s *corev1.Service) string { return s.Namespace + "/" + s.Name }

// showPublished prints the port forwards.
func (l *Lab) showPublished(w io.Writer) error {
	text, err := os.ReadFile(filepath.Join(l.dir, publishFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	var list []portForward
	if err == nil {
		err = json.Unmarshal(text, &list)
	}
	if err != nil || len(list) == 0 {
		return err
	}
	_, alive := l.forwarder()
	_, _ = fmt.Fprintln(w) // the last write reports any error
	for _, o := range list {
		if !alive { // the recorded state is stale
			o.Error = "the lab's forwarder is not running"
		}
		target := "service " + o.Service
		if o.Service == "" {
			target = "the router"
		}
		line := loopback(int(o.Port)) + " forwards to " + target
		if o.Error != "" {
			line = loopback(int(o.Port)) + " does not forward to " + target + ": " + o.Error
		}
		if _, err = fmt.Fprintln(w, line); err != nil {
			return err
		}
	}
	return nil
}
