package store

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// serviceIPs allocates Service addresses and node ports. To prevent duplicates, a writer holds mu
// from the time it reads the existing allocations until it has committed its new ones. A leader
// that loses leadership in between cannot commit.
type serviceIPs struct {
	mu            sync.Mutex
	allocated     allocations
	pending       map[string]string     // allocations of the current transaction; nil outside of one
	leaving       []string              // ownerName of each Service that the transaction deletes; their allocations are free
	released      map[string]string     // ports that the transaction releases, with their previous owners
	hostPorts     map[string]string     // host ports of Pods, loaded on first use in each transaction
	applied       []*object.AddressPool // pools that the transaction writes
	routerYields  bool                  // the transaction gives the router a pool address, or restores all of its Ingresses
	behindRouter  map[state.Key]bool    // restored Services that were waiting for the router's port
	store         func() *state.Store
	now           func() time.Time
	ranges        networking.Ranges
	canAwaitPorts bool // all nodes support Services that wait for a port
}

// commitServices is like Commit, for a transaction that may write Services.
func (s *Store) commitServices(ctx context.Context, plan func() (*logv1.Txn, error)) (uint64, error) {
	a := &s.serviceIPs
	a.mu.Lock()
	defer a.mu.Unlock()
	defer func() { a.pending = nil }()
	return s.Commit(ctx, func() (*logv1.Txn, error) {
		if err := a.allocated.update(ctx, s.state()); err != nil {
			return nil, err
		}
		a.pending, a.leaving, a.hostPorts, a.store, a.now = map[string]string{}, nil, nil, s.state, s.cfg.Now
		a.applied, a.released, a.routerYields, a.behindRouter = nil, nil, false, nil
		a.ranges = s.cfg.Ranges
		a.canAwaitPorts = s.cfg.Format == nil || s.cfg.Format() >= networking.FormatPortWait
		return plan()
	})
}

// commitKinds calls commitServices if the transaction may write Services, and Commit otherwise.
func (s *Store) commitKinds(ctx context.Context, services bool, plan func() (*logv1.Txn, error)) (uint64, error) { //nolint:revive // services describes the transaction; it is not a mode
	if services {
		return s.commitServices(ctx, plan)
	}
	return s.Commit(ctx, plan)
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
		return errors.New("cannot write a Service outside commitServices")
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
		spec.ClusterIP, spec.ClusterIPs = addr, []string{addr}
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
	if networking.OnNodes(svc, len(pools) > 0) {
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
		port := int32((searchStart(fmt.Sprint(svcName(self), p.Port, p.Protocol), n)+i)%n) + object.NodePortFirst //nolint:gosec // within the node port range
		key := portKey(port, p.Protocol)
		if a.owner(key, self) == "" && a.pending[key] == "" {
			return port, nil
		}
	}
	return 0, errorf(Exhausted, "", "no free node port in the range %d-%d; nothing was changed", object.NodePortFirst, object.NodePortLast)
}
