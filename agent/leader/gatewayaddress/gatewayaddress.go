// Package gatewayaddress makes the ports of GatewayAddresses reachable. It maintains a Service for
// each GatewayAddress, and assigns each port a listener that is the same on every node's router.
package gatewayaddress

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// retryInterval is the delay before a GatewayAddress with a problem is tried again.
const retryInterval = 5 * time.Second

// A Controller reconciles one GatewayAddress at a time.
type Controller struct {
	*controller.Term
	objects *store.Store
	queue   *reconcile.Queue[state.Key]

	mu       sync.Mutex
	services map[state.Key]state.Key // the GatewayAddress of each Service that a Gateway controls
}

// New returns a Controller. objects must be the Store that the API uses, because a Store serializes
// the allocation of addresses and ports.
func New(t *controller.Term, objects *store.Store) *Controller {
	return &Controller{Term: t, objects: objects, queue: controller.NewQueue(), services: map[state.Key]state.Key{}}
}

// Controller returns the controller's run loop and watches.
func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "gateway addresses", Queue: c.queue, Keys: c.keys, Resync: controller.ResyncEvery,
		Reconcile: func(ctx context.Context, key state.Key) error { return c.Step(ctx, key, c.sync) },
		Watches: cache.Watches{OnRow: []cache.RowWatch{
			{Kind: object.KindGatewayAddress, Put: func(key state.Key, _ *state.Row) error { c.queue.Add(key); return nil }},
			{Kind: object.KindService, Put: c.serviceChanged},
		}},
	}
}

func (c *Controller) keys() (keys []state.Key) {
	for _, row := range c.Store.List(object.KindGatewayAddress, "", "") {
		keys = append(keys, row.Key)
	}
	return keys
}

func (c *Controller) serviceChanged(key state.Key, row *state.Row) error {
	if !strings.HasSuffix(key.Name, serviceSuffix) {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if old, ok := c.services[key]; ok {
		c.queue.Add(old)
		delete(c.services, key)
	}
	if row == nil {
		return nil
	}
	svc, err := object.Decode[corev1.Service](row)
	if err != nil {
		return err
	}
	if gateway := gatewayOf(svc); gateway != "" {
		c.services[key] = state.Key{Kind: object.KindGatewayAddress, Name: ingress.GatewayAddressName(key.Namespace, gateway)}
		c.queue.Add(c.services[key])
	}
	return nil
}

func (c *Controller) sync(ctx context.Context, key state.Key) (time.Duration, error) {
	row, ok := c.Store.Get(key)
	if !ok {
		return c.deleteService(ctx, key)
	}
	g, err := object.Decode[ingress.GatewayAddress](row)
	if err != nil {
		return 0, err
	}
	svc, problem, err := c.writeService(ctx, &g.Spec)
	if err != nil {
		return 0, err
	}
	status := ingress.GatewayAddressStatus{Problem: problem}
	if svc != nil {
		if err := c.observe(g, svc, &status); err != nil {
			return 0, err
		}
	}
	var retry time.Duration
	if status.Problem != "" {
		retry = retryInterval
	}
	if reflect.DeepEqual(status, g.Status) {
		return retry, nil
	}
	g.Status = status
	op, err := object.Put(g, row.Version)
	if err != nil {
		return 0, err
	}
	_, err = c.Commit(ctx, []*logv1.Op{op})
	return retry, err
}

// deleteService deletes the Service of a GatewayAddress that does not exist. It spares the Service of
// a Gateway that has not been resolved yet, as after a restore, so that the Gateway keeps its
// address.
func (c *Controller) deleteService(ctx context.Context, key state.Key) (time.Duration, error) {
	var service state.Key
	c.mu.Lock()
	for name, address := range c.services {
		if address == key {
			service = name
		}
	}
	c.mu.Unlock()
	row, ok := c.Store.Get(service)
	if !ok {
		return 0, nil
	}
	svc, err := object.Decode[corev1.Service](row)
	if err != nil {
		return 0, err
	}
	if wait := retryInterval - c.Now().Sub(svc.CreationTimestamp.Time).Abs(); wait > 0 {
		return wait, nil
	}
	err = c.remove(ctx, service, row.Version)
	return 0, err
}

var writer = store.Cluster("skein-gateway")

func (c *Controller) remove(ctx context.Context, key state.Key, version uint64) error {
	_, err := c.objects.Change(ctx, writer, store.Options{}, store.Change{Key: key, Expect: version, Delete: &store.DeleteOptions{}})
	return err
}

// writeService creates or updates the Service of a Gateway. It returns the Service that exists
// afterward, if any, and why that Service is not as desired.
func (c *Controller) writeService(ctx context.Context, spec *ingress.GatewayAddressSpec) (stored *corev1.Service, problem string, err error) {
	key := state.Key{Kind: object.KindService, Namespace: spec.Namespace, Name: serviceName(spec.Gateway)}
	var version uint64
	if row, ok := c.Store.Get(key); ok {
		if stored, err = object.Decode[corev1.Service](row); err != nil {
			return nil, "", err
		}

		version = row.Version
		switch {
		case !networking.ForGateway(stored):
			return nil, fmt.Sprintf("service %s already exists; delete that Service or rename the Gateway", key.Name), nil
		case stored.DeletionTimestamp != nil:
			return nil, fmt.Sprintf("waiting for service %s to be deleted", key.Name), nil
		case !sameExposure(stored, spec):
			if err := c.remove(ctx, key, version); err != nil {
				return nil, "", err
			}
			return c.writeService(ctx, spec)
		}
	}
	result, err := c.objects.Write(ctx, writer, store.WriteRequest{Object: desiredService(spec, stored), Expect: version})
	if refusal, ok := errors.AsType[*store.Error](err); ok {
		return stored, fmt.Sprintf("cannot write service %s: %s", key.Name, refusal.Message), nil
	}
	if invalid, ok := errors.AsType[*manifest.Error](err); ok {
		return stored, fmt.Sprintf("cannot write service %s: %v", key.Name, invalid), nil
	}
	if err != nil {
		return nil, "", err
	}
	return result.Object.(*corev1.Service), "", nil
}

// observe fills in the status of a GatewayAddress from its Service.
func (c *Controller) observe(g *ingress.GatewayAddress, svc *corev1.Service, status *ingress.GatewayAddressStatus) error {
	status.Service = svc.Name
	switch g.Spec.Type {
	case corev1.ServiceTypeClusterIP:
		status.Addresses = []string{svc.Spec.ClusterIP}
	case corev1.ServiceTypeLoadBalancer:
		for _, in := range svc.Status.LoadBalancer.Ingress {
			status.Addresses = append(status.Addresses, in.IP)
		}
	}
	if svc.Spec.Type == corev1.ServiceTypeLoadBalancer && len(svc.Status.LoadBalancer.Ingress) == 0 && status.Problem == "" {
		status.Problem = networking.UnreachableReason(svc)
	}
	if networking.AwaitsPorts(svc) {
		return nil
	}
	var used map[uint16]bool
	for _, port := range g.Spec.Ports {
		if !slices.ContainsFunc(svc.Spec.Ports, func(p corev1.ServicePort) bool { return p.Port == port.Port }) {
			continue
		}
		if i := slices.IndexFunc(g.Status.Ports, func(p ingress.BoundPort) bool { return p.GatewayPort == port }); i >= 0 {
			status.Ports = append(status.Ports, g.Status.Ports[i])
			continue
		}
		if used == nil {
			var err error
			if used, err = c.usedListeners(); err != nil {
				return err
			}
		}
		local, ok := freeListener(g.Spec.Scope(port.Port), used)
		if !ok {
			status.Problem = fmt.Sprintf("port %d is not served, because the cluster's Gateways already have %d ports of their own", port.Port, routernet.MaxGatewayPorts)
			continue
		}
		used[local] = true
		status.Ports = append(status.Ports, ingress.BoundPort{GatewayPort: port, Local: local})
	}
	return nil
}

func (c *Controller) usedListeners() (map[uint16]bool, error) {
	used := map[uint16]bool{}
	for _, row := range c.Store.List(object.KindGatewayAddress, "", "") {
		g, err := object.Decode[ingress.GatewayAddress](row)
		if err != nil {
			return nil, err
		}
		for _, p := range g.Status.Ports {
			used[p.Local] = true
		}
	}
	return used, nil
}

// freeListener returns an unused local port. The search starts at a position that depends on the
// scope, so that a port is rarely reused while a node still serves its previous Gateway on it.
func freeListener(scope string, used map[uint16]bool) (uint16, bool) {
	start := uint16(crc32.ChecksumIEEE([]byte(scope)) % routernet.MaxGatewayPorts)
	for i := range uint16(routernet.MaxGatewayPorts) {
		if port := routernet.FirstGatewayPort + (start+i)%routernet.MaxGatewayPorts; !used[port] {
			return port, true
		}
	}
	return 0, false
}
