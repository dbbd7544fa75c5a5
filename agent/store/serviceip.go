package store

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
	"github.com/skein-dev/skein/consensus/state"
)

// serviceIPs allocates Service addresses and node ports. Store.allocation guards it.
type serviceIPs struct {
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

// beginAllocations prepares the allocator for one attempt to commit a set.
func (s *Store) beginAllocations(ctx context.Context, set *changeSet) error {
	a := &s.serviceIPs
	if err := a.allocated.update(ctx, s.state()); err != nil {
		return err
	}
	a.pending = map[string]string{}
	a.leaving = nil
	a.hostPorts = nil
	a.behindRouter = nil
	a.store = s.state
	a.now = s.cfg.Now
	a.ranges = s.cfg.Ranges
	a.applied = poolsIn(set.given)
	a.routerYields = s.movesRouter(set.manifests)
	for _, w := range set.writes {
		if w.Delete != nil && w.Key.Kind == object.KindService {
			a.leaving = append(a.leaving, ownerName(w.Key))
		}
	}
	if r := set.restore; r != nil {
		r.claims = s.newClaimRestorer(set.given)
		a.restoreRouterPorts(r.saved, r.claims)
	}
	return a.releasePorts(set.manifests)
}

// owner returns the owner of an address or port, or "" if it is free or belongs to self.
func (a *serviceIPs) owner(key, self string) string {
	if owner := a.pending[key]; owner != "" && owner != self {
		return owner
	}
	if owner := a.released[key]; owner != "" {
		return a.allocated.owner(key, self, append([]string{owner}, a.leaving...)...)
	}
	return a.allocated.owner(key, self, a.leaving...)
}

// allocate assigns a cluster IP and node ports to a Service where they are unset, and rejects
// requested ones that are in use.
func (a *serviceIPs) allocate(svc *corev1.Service) error {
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
			return withField("spec.clusterIP", errorf(AlreadyExists, "omit clusterIP to have one allocated automatically", "address %s is already used by %s; nothing was changed", spec.ClusterIP, owner))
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
		key := portKey(p.NodePort, p.Protocol)
		if owner := a.owner(key, self); owner != "" {
			return withField(fmt.Sprintf("spec.ports[%d].nodePort", i), errorf(AlreadyExists, "omit nodePort to have one allocated automatically", "node port %s is already used by %s; nothing was changed", key, owner))
		}
		if a.routerHolds(svc, p.NodePort, p.Protocol) {
			return withField(fmt.Sprintf("spec.ports[%d].nodePort", i), errorf(Refused, "use a different node port"+routerAlternatives,
				"node port %s is not available: the router uses it%s", key, nothingChanged))
		}
		a.pending[key] = self
	}
	return nil
}

func portKey(port int32, p corev1.Protocol) string { return fmt.Sprintf("%d/%s", port, p) }

// searchStart returns the offset at which to start searching for a free value. It varies by name,
// so that a released value is not reused immediately.
func searchStart(text string, n uint32) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(text)) // never fails
	return h.Sum32() % n
}

func svcName(self string) string { return strings.TrimPrefix(self, "service ") }

func (a *serviceIPs) freeAddress(self string) (string, error) {
	n := a.ranges.ClusterIPs()
	for i := range n {
		addr := a.ranges.ClusterIP((searchStart(svcName(self), n) + i) % n)
		if addr != a.ranges.APIAddress() && a.owner(addr.String(), self) == "" {
			return addr.String(), nil
		}
	}
	return "", errorf(Exhausted, "", "no free address in %s; nothing was changed", a.ranges.Services())
}

func (a *serviceIPs) freePort(self string, p *corev1.ServicePort) (int32, error) {
	const n = object.NodePortLast - object.NodePortFirst + 1
	for i := range uint32(n) {
		port := int32((searchStart(fmt.Sprint(svcName(self), p.Port, p.Protocol), n)+i)%n) + object.NodePortFirst
		key := portKey(port, p.Protocol)
		if a.owner(key, self) == "" && a.pending[key] == "" {
			return port, nil
		}
	}
	return 0, errorf(Exhausted, "", "no free node port in the range %d-%d; nothing was changed", object.NodePortFirst, object.NodePortLast)
}
