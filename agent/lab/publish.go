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

	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/internal/atomicfile"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Services are reached on the loopback of the machine that the lab is on: by their
// node ports, by the ports that they are published with, and by those of a load balancer. One watch follows them.
const (
	publishEvery = time.Second // a port that was taken may be free; an agent that was gone may be back
	publishFile  = "published.json"
)

// An outlet is a port of the machine's loopback that leads to a Service.
type outlet struct {
	Port    int32  `json:"port"`
	Service string `json:"service"`           // namespace/name
	Trouble string `json:"trouble,omitempty"` // why nobody listens there; empty: somebody does

	addr string // where the Service is, seen from a node; empty: at NodePort of the node
	node int32  // that port
}

// A publisher listens for Services.
type publisher struct {
	name string
	log  *slog.Logger

	open    map[int32]*opened
	trouble map[outlet]string // that the log knows of
	told    string            // what was written down last
}

type opened struct {
	outlet
	listener net.Listener
	cancel   context.CancelFunc
	done     chan struct{}
}

// run keeps the outlets as the cluster's Services want them until ctx ends. Where
// nobody answers, what was there stays.
func (p *publisher) run(ctx context.Context) error {
	p.open = map[int32]*opened{}
	defer func() {
		for _, o := range p.open {
			o.close()
		}
	}()
	news := make(chan []outlet)
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(func() { p.follow(ctx, news) })
	again := time.NewTicker(publishEvery)
	defer again.Stop()
	var want []outlet
	for {
		select {
		case <-ctx.Done():
			return nil
		case want = <-news:
		case <-again.C:
			if len(p.trouble) == 0 {
				continue
			}
		}
		if err := p.set(ctx, filepath.Join(rootDir, p.name), want); err != nil {
			p.log.Warn("cannot write down what is published", "err", err)
		}
	}
}

// follow watches the Services by one node after the other until ctx ends.
func (p *publisher) follow(ctx context.Context, news chan<- []outlet) {
	for ; ctx.Err() == nil; pause(ctx, publishEvery) {
		l, err := Look(p.name)
		if err != nil {
			continue // it is being taken down
		}
		for _, n := range l.Nodes {
			if n.Killed || l.held(n) || l.removed(n) {
				continue
			}
			if err := l.followServices(ctx, n, news); err != nil && ctx.Err() == nil {
				p.log.Debug("a node does not tell the Services any more", "node", n.Name, "err", err)
			}
		}
	}
}

// followServices sends what is to be reached whenever that changes, until the node
// stops telling.
func (l *Lab) followServices(ctx context.Context, n *node, news chan<- []outlet) error {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	client, hangUp := l.client(n)
	defer hangUp()
	watching.Go(func() { newVigil().whileAwake(ctx, l, n, cancel) })
	stream, err := client.Watch(ctx, &skeinv1.GetRequest{Kind: "services", AllNamespaces: true, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // what matters was said by Receive
	services := map[string]corev1.Service{}
	for {
		change, err := stream.Receive()
		if err != nil {
			return err
		}
		if change.GetReset_() {
			clear(services)
		}
		for _, key := range change.GetDeleted() {
			delete(services, key)
		}
		if doc := change.GetDocument(); len(doc) > 0 {
			var s corev1.Service
			if err := json.Unmarshal(doc, &s); err != nil {
				return fmt.Errorf("read a Service: %w", err)
			}
			services[nameOf(&s)] = s
		}
		if !change.GetSynced() {
			continue
		}
		select {
		case news <- outletsOf(slices.Collect(maps.Values(services))):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// set opens and closes outlets, and writes down in the lab's folder what became of
// them. Outlets that come with trouble are only written down.
func (p *publisher) set(ctx context.Context, dir string, want []outlet) error {
	for port, o := range p.open {
		if !slices.Contains(want, o.outlet) {
			o.close()
			delete(p.open, port)
		}
	}
	trouble := map[outlet]string{}
	list := make([]outlet, 0, len(want))
	for _, o := range want {
		plain := o
		if o.Trouble == "" && p.open[o.Port] == nil {
			ln, err := net.Listen("tcp4", loopback(int(o.Port)))
			if err != nil {
				o.Trouble = err.Error()
			} else {
				p.serve(ctx, ln, o)
			}
		}
		if o.Trouble != "" {
			if trouble[plain] = o.Trouble; p.trouble[plain] != o.Trouble { // it is tried each time, and told once
				p.log.Warn("cannot publish", "port", o.Port, "service", o.Service, "err", o.Trouble)
			}
		}
		list = append(list, o)
	}
	p.trouble = trouble
	text, err := json.Marshal(list)
	if err != nil || string(text) == p.told {
		return err
	}
	if err := atomicfile.WriteUnsynced(filepath.Join(dir, publishFile), text); err != nil {
		return err
	}
	p.told = string(text)
	return nil
}

func (p *publisher) serve(ctx context.Context, ln net.Listener, o outlet) {
	ctx, cancel := context.WithCancel(ctx)
	one := &opened{outlet: o, listener: ln, cancel: cancel, done: make(chan struct{})}
	p.open[o.Port] = one
	to := &pass{name: p.name, log: p.log, to: func(n *node) string {
		if o.addr != "" {
			return o.addr
		}
		return netip.AddrPortFrom(n.addr(), uint16(o.node)).String() //nolint:gosec // a port
	}}
	go func() {
		defer close(one.done)
		if err := to.serve(ctx, ln); err != nil && !errors.Is(err, net.ErrClosed) {
			p.log.Warn("a published port is closed", "port", o.Port, "err", err)
		}
	}()
}

// close returns when the port is free. It closes the listener itself, because only the first Close
// waits for that, and cancelling would call it on another goroutine.
func (o *opened) close() {
	_ = o.listener.Close()
	o.cancel()
	<-o.done
}

// outletsOf lists by port what is to be reached. A port has one Service: a node
// port is the cluster's choice and comes first, then whoever asked first, then load
// balancers. The others are listed with their trouble.
func outletsOf(services []corev1.Service) []outlet {
	slices.SortFunc(services, func(a, b corev1.Service) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(nameOf(&a), nameOf(&b)))
	})
	var out []outlet
	for i := range services {
		for _, p := range services[i].Spec.Ports {
			if p.NodePort > 0 && p.Protocol == corev1.ProtocolTCP {
				out = append(out, outlet{Port: p.NodePort, Service: nameOf(&services[i]), node: p.NodePort})
			}
		}
	}
	for i := range services {
		s := &services[i]
		ports, err := networking.Published(s)
		if err != nil || s.Spec.ClusterIP == "" {
			continue // it was validated, and will have an address
		}
		for _, p := range ports {
			out = append(out, outlet{Port: p.Host, Service: nameOf(s), addr: net.JoinHostPort(s.Spec.ClusterIP, fmt.Sprint(p.Port.Port))})
		}
	}
	for i := range services {
		s := &services[i]
		if !networking.Balanced(s) || networking.AwaitsPorts(s) || s.Spec.ClusterIP == "" {
			continue
		}
		for _, p := range s.Spec.Ports { // every node answers there at its own loopback, too
			asked := func(o outlet) bool { return o.Port == p.Port && o.Service == nameOf(s) }
			if p.Protocol == corev1.ProtocolTCP && !slices.ContainsFunc(out, asked) {
				out = append(out, outlet{Port: p.Port, Service: nameOf(s), addr: net.JoinHostPort(s.Spec.ClusterIP, fmt.Sprint(p.Port))})
			}
		}
	}
	has := map[int32]string{}
	for i := range out {
		if who, taken := has[out[i].Port]; taken {
			out[i].Trouble = "service " + who + " has this port"
		} else {
			has[out[i].Port] = out[i].Service
		}
	}
	slices.SortStableFunc(out, func(a, b outlet) int { return cmp.Compare(a.Port, b.Port) })
	return out
}

func nameOf(s *corev1.Service) string { return s.Namespace + "/" + s.Name }

// showPublished lists what is reached on the loopback.
func (l *Lab) showPublished(w io.Writer) error {
	text, err := os.ReadFile(filepath.Join(l.dir, publishFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	var list []outlet
	if err == nil {
		err = json.Unmarshal(text, &list)
	}
	if err != nil || len(list) == 0 {
		return err
	}
	_, alive := l.forwarder()
	_, _ = fmt.Fprintln(w) // the last write tells of errors
	for _, o := range list {
		if !alive { // what it has written down is not so any more
			o.Trouble = "the lab's forwarder is not running"
		}
		line := loopback(int(o.Port)) + " leads to service " + o.Service
		if o.Trouble != "" {
			line = loopback(int(o.Port)) + " does not lead to service " + o.Service + ": " + o.Trouble
		}
		if _, err = fmt.Fprintln(w, line); err != nil {
			return err
		}
	}
	return nil
}
