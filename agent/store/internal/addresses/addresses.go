// Package addresses allocates the cluster IPs, node ports and external addresses of Services and the
// router.
package addresses

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// Allocator allocates Service addresses and node ports. The store's allocation lock guards it.
type Allocator struct {
	allocated    allocations
	pending      map[string]string     // allocations of the current transaction; nil outside of one
	leaving      []string              // ownerName of each Service that the transaction deletes; their allocations are free
	released     map[string]string     // ports that the transaction releases, with their previous owners
	hostPorts    map[string]string     // host ports of Pods, loaded on first use in each transaction
	applied      []*object.AddressPool // pools that the transaction writes
	routerYields bool                  // the transaction gives the router a pool address, or restores all of its Ingresses
	behindRouter map[state.Key]bool    // restored Services that were waiting for the router's port
	store        func() *state.Store
	now          func() time.Time
	ranges       networking.Ranges
}

// New returns an allocator with an empty cache.
func New(rows func() *state.Store, ranges networking.Ranges, now func() time.Time) *Allocator {
	return &Allocator{store: rows, ranges: ranges, now: now}
}

// End ends an attempt. Nothing can be allocated until the next one begins.
func (a *Allocator) End() { a.pending = nil }

// Begin prepares the allocator for one attempt to commit a set.
func (a *Allocator) Begin(ctx context.Context, set *request.Set) error {
	if err := a.allocated.update(ctx, a.store()); err != nil {
		return err
	}
	a.pending = map[string]string{}
	a.leaving = nil
	a.hostPorts = nil
	a.behindRouter = nil
	a.applied = PoolsIn(set.Given)
	a.routerYields = MovesRouter(a.store(), set.Manifests)
	for _, w := range set.Writes {
		if w.Delete != nil && w.Key.Kind == object.KindService {
			a.leaving = append(a.leaving, ownerName(w.Key))
		}
	}
	return a.releasePorts(set.Manifests)
}

// owner returns the owner of an address or port, or "" if it is free or belongs to self.
func (a *Allocator) owner(key, self string) string {
	if owner := a.pending[key]; owner != "" && owner != self {
		return owner
	}
	if owner := a.released[key]; owner != "" {
		return a.allocated.owner(key, self, append([]string{owner}, a.leaving...)...)
	}
	return a.allocated.owner(key, self, a.leaving...)
}

// Allocate assigns a cluster IP and node ports to a Service where they are unset, and rejects
// requested ones that are in use.
func (a *Allocator) Allocate(svc *corev1.Service) error {
	if a.pending == nil {
		return errors.New("cannot write a Service without the allocation lock")
	}
	spec := &svc.Spec
	if spec.Type == corev1.ServiceTypeExternalName {
		return nil
	}
	self := ownerName(object.KeyOf(svc))
	if spec.ClusterIP == "" {
		addr, err := a.freeAddress(self)
		if err != nil {
			return err
		}
		spec.ClusterIP = addr
		spec.ClusterIPs = []string{addr}
	}
	if spec.ClusterIP != corev1.ClusterIPNone {
		if owner := a.owner(spec.ClusterIP, self); owner != "" {
			return reject.WithField("spec.clusterIP", reject.Errorf(reject.AlreadyExists, "omit clusterIP to have one allocated automatically", "address %s is already used by %s; nothing was changed", spec.ClusterIP, owner))
		}
		a.pending[spec.ClusterIP] = self
	}
	pools, err := a.pools()
	if err != nil {
		return err
	}
	a.honorMetalLB(svc, self, pools)
	if err := a.checkPooled(svc, self, pools); err != nil {
		return err
	}
	networking.TakePorts(svc)
	if networking.OnNodes(svc, len(pools) > 0) || networking.Translated(svc) {
		if err := a.openPorts(svc, self); err != nil {
			return err
		}
	}
	if !networking.HasNodePorts(spec) {
		return nil
	}
	for i := range spec.Ports {
		p := &spec.Ports[i]
		if p.NodePort == 0 && spec.AllocateLoadBalancerNodePorts != nil && !*spec.AllocateLoadBalancerNodePorts {
			continue
		}
		if p.NodePort == 0 {
			port, err := a.freePort(self, p)
			if err != nil {
				return err
			}
			p.NodePort = port
		}
		key := PortKey(p.NodePort, p.Protocol)
		if owner := a.owner(key, self); owner != "" {
			return reject.WithField(fmt.Sprintf("spec.ports[%d].nodePort", i), reject.Errorf(reject.AlreadyExists, "omit nodePort to have one allocated automatically", "node port %s is already used by %s; nothing was changed", key, owner))
		}
		if a.routerHolds(svc, p.NodePort, p.Protocol) {
			return reject.WithField(fmt.Sprintf("spec.ports[%d].nodePort", i), reject.Errorf(reject.Refused, "use a different node port"+RouterAlternatives,
				"node port %s is not available: the router uses it%s", key, reject.NothingChanged))
		}
		a.pending[key] = self
	}
	return nil
}

// PortKey returns a port as NUMBER/PROTOCOL, which is also its allocation key.
func PortKey(port int32, p corev1.Protocol) string { return fmt.Sprintf("%d/%s", port, p) }

// searchStart returns the offset at which to start searching for a free value. It varies by name,
// so that a released value is not reused immediately.
func searchStart(text string, n uint32) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(text)) // never fails
	return h.Sum32() % n
}

func svcName(self string) string { return strings.TrimPrefix(self, "service ") }

func (a *Allocator) freeAddress(self string) (string, error) {
	n := a.ranges.ClusterIPs()
	for i := range n {
		addr := a.ranges.ClusterIP((searchStart(svcName(self), n) + i) % n)
		if addr != a.ranges.APIAddress() && a.owner(addr.String(), self) == "" {
			return addr.String(), nil
		}
	}
	return "", reject.Errorf(reject.Exhausted, "", "no free address in %s; nothing was changed", a.ranges.Services())
}

func (a *Allocator) freePort(self string, p *corev1.ServicePort) (int32, error) {
	const n = object.NodePortLast - object.NodePortFirst + 1
	for i := range uint32(n) {
		port := int32((searchStart(fmt.Sprint(svcName(self), p.Port, p.Protocol), n)+i)%n) + object.NodePortFirst
		key := PortKey(port, p.Protocol)
		if a.owner(key, self) == "" && a.pending[key] == "" {
			return port, nil
		}
	}
	return 0, reject.Errorf(reject.Exhausted, "", "no free node port in the range %d-%d; nothing was changed", object.NodePortFirst, object.NodePortLast)
}
