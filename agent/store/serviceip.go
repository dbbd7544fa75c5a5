package store

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"net/netip"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// serviceIPs keeps two Services from being given the same address or node port: who
// writes any holds mu from reading those of the others until the log has its own. A
// leader that was deposed meanwhile commits nothing.
type serviceIPs struct {
	mu        sync.Mutex
	allocated allocations
	pending   map[string]string     // what the transaction that is being made has given out; nil: there is none
	leaving   []string              // Services that it deletes, as ownerOf names them: what they have is free
	released  map[string]string     // ports that it takes from a Service, with that owner
	hostPorts map[string]string     // of Pods, for this transaction; nil: nobody has asked yet
	applied   []*object.AddressPool // pools that the transaction writes
	store     func() *state.Store
	now       func() time.Time
	turns     bool // every node knows of Services that wait for a port of another
}

// commitServices is Commit for a transaction in which Services may be written.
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
		a.applied, a.released = nil, nil
		a.turns = s.cfg.Format == nil || s.cfg.Format() >= networking.FormatPortTurn
		return plan()
	})
}

// commitKinds commits a transaction that may write Services, or none.
func (s *Store) commitKinds(ctx context.Context, services bool, plan func() (*logv1.Txn, error)) (uint64, error) { //nolint:revive // services is a fact, not a mode
	if services {
		return s.commitServices(ctx, plan)
	}
	return s.Commit(ctx, plan)
}

// owner returns who has an address or a port, "" if nobody or only me.
func (a *serviceIPs) owner(key, me string) string {
	if who := a.pending[key]; who != "" && who != me {
		return who
	}
	if who := a.released[key]; who != "" {
		return a.allocated.owner(key, me, append([]string{who}, a.leaving...)...)
	}
	return a.allocated.owner(key, me, a.leaving...)
}

// allocate gives a Service the address and the node ports that it lacks, and refuses
// those that another has.
func (a *serviceIPs) allocate(svc *corev1.Service) error {
	if a.pending == nil {
		return errors.New("a Service is written outside of commitServices")
	}
	spec := &svc.Spec
	if spec.Type == corev1.ServiceTypeExternalName {
		return nil
	}
	me := ownerOf(object.KeyOf(svc))
	if spec.ClusterIP == "" {
		addr, err := a.freeAddress(me)
		if err != nil {
			return err
		}
		spec.ClusterIP, spec.ClusterIPs = addr, []string{addr}
	}
	if spec.ClusterIP != corev1.ClusterIPNone {
		if who := a.owner(spec.ClusterIP, me); who != "" {
			return in("spec.clusterIP", errorf(AlreadyExists, "leave clusterIP out: the cluster chooses one", "the address %s is %s's; nothing was changed", spec.ClusterIP, who))
		}
		a.pending[spec.ClusterIP] = me
	}
	pools, err := a.pools()
	if err != nil {
		return err
	}
	a.honourMetalLB(svc, me, pools)
	if err := a.checkPooled(svc, me, pools); err != nil {
		return err
	}
	networking.TakePorts(svc)
	if networking.OnNodes(svc, len(pools) > 0) {
		if err := a.openPorts(svc, me); err != nil {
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
			port, err := a.freePort(me, p)
			if err != nil {
				return err
			}
			p.NodePort = port
		}
		key := portKey(p.NodePort, p.Protocol)
		if who := a.owner(key, me); who != "" {
			return in(fmt.Sprintf("spec.ports[%d].nodePort", i), errorf(AlreadyExists, "leave nodePort out: the cluster chooses one", "the node port %s is %s's; nothing was changed", key, who))
		}
		a.pending[key] = me
	}
	return nil
}

func portKey(port int32, p corev1.Protocol) string { return fmt.Sprintf("%d/%s", port, p) }

// start is where to begin to look: elsewhere for each name, so that what was given
// back is not given out again at once.
func start(text string, n uint32) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(text)) // never fails
	return h.Sum32() % n
}

func svcName(me string) string { return strings.TrimPrefix(me, "service ") }

func (a *serviceIPs) freeAddress(me string) (string, error) {
	const n = 1<<16 - 2 // less the first and the last
	base := object.ServiceRange.Addr().As4()
	for i := range uint32(n) {
		at := (start(svcName(me), n)+i)%n + 1
		addr := netip.AddrFrom4([4]byte{base[0], base[1], byte(at >> 8), byte(at)}).String()
		if a.owner(addr, me) == "" {
			return addr, nil
		}
	}
	return "", errorf(Exhausted, "", "no address of %s is free; nothing was changed", object.ServiceRange)
}

func (a *serviceIPs) freePort(me string, p *corev1.ServicePort) (int32, error) {
	const n = object.NodePortLast - object.NodePortFirst + 1
	for i := range uint32(n) {
		port := int32((start(fmt.Sprint(svcName(me), p.Port, p.Protocol), n)+i)%n) + object.NodePortFirst //nolint:gosec // small
		key := portKey(port, p.Protocol)
		if a.owner(key, me) == "" && a.pending[key] == "" {
			return port, nil
		}
	}
	return 0, errorf(Exhausted, "", "no node port from %d to %d is free; nothing was changed", object.NodePortFirst, object.NodePortLast)
}
