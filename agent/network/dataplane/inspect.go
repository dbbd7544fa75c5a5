package dataplane

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"
)

// A Report describes a node's view of the network and the results of its connectivity checks.
type Report struct {
	Index     uint64   // last log index in effect
	Names     string   // hash of Services and their ready endpoints; should match on all nodes
	Services  int      // number of Services
	MTU       int      // Pod MTU, in bytes
	Wrong     []string // differences between the kernel state and what was written
	Paths     map[string]string
	Unreached map[string]string
}

const (
	reachTimeout = 2 * time.Second
	// reachPort is a port that is rarely in use. A refused connection proves that packets travel in
	// both directions.
	reachPort = 9
)

// Inspect returns this node's view of the network. It also tries to reach the given Pod addresses,
// which are keyed by node.
func (t *DataPlane) Inspect(ctx context.Context, pods map[string]netip.Addr) (Report, error) {
	r := Report{Paths: map[string]string{}, Unreached: map[string]string{}}
	t.mu.Lock()
	r.MTU = t.MTU()
	r.Services = len(t.model.services)
	r.Names = t.digest()
	r.Index = t.acks.last()
	initialized := t.initialized
	ports := t.nodePorts()
	for name := range t.model.nodes {
		if name != t.cfg.Node {
			r.Paths[name], _ = t.cfg.Overlay.Path(name)
		}
	}
	t.mu.Unlock()
	if !initialized {
		r.Wrong = append(r.Wrong, "the Service table has not been written yet")
		return r, nil
	}
	table, err := t.cfg.Table.Check(ctx)
	if err != nil {
		return r, fmt.Errorf("check Service table: %w", err)
	}
	routes, err := t.cfg.Overlay.Check(ctx)
	if err != nil {
		return r, fmt.Errorf("check routes to other nodes: %w", err)
	}
	r.Wrong = slices.Concat(r.Wrong, table, routes, t.portConflicts(ports))
	var mu sync.Mutex
	var wg sync.WaitGroup
	for name, addr := range pods {
		wg.Go(func() {
			if err := t.reach(ctx, addr); err != nil {
				mu.Lock()
				defer mu.Unlock()
				r.Unreached[name] = err.Error()
			}
		})
	}
	wg.Wait()
	return r, nil
}

// reach checks that a Pod is reachable, whether or not it listens on any port.
func (*DataPlane) reach(ctx context.Context, addr netip.Addr) error {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", netip.AddrPortFrom(addr, reachPort).String())
	if err == nil {
		return conn.Close()
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		return nil
	}
	if ctx.Err() != nil {
		return errors.New("no response")
	}
	return err
}

// digest returns a hash of the Services and their endpoints, excluding node-specific state. The
// caller holds mu.
func (t *DataPlane) digest() string {
	h := sha256.New()
	for _, key := range t.model.all() {
		s := t.model.services[key]
		fmt.Fprintln(h, key, s.Spec.ClusterIP, s.Spec.Type, s.Spec.ExternalName)
		for i := range s.Spec.Ports {
			fmt.Fprintln(h, s.Spec.Ports[i].Name, s.Spec.Ports[i].Port, s.Spec.Ports[i].NodePort)
		}
		for _, slice := range s.slices {
			for i := range slice.Endpoints {
				e := &slice.Endpoints[i]
				fmt.Fprintln(h, e.Addresses, isTrue(e.Conditions.Ready), nodeName(e), hostName(e))
			}
		}
	}
	return hex.EncodeToString(h.Sum(nil)[:8])
}

// last returns the latest log index that is in effect.
func (a *acks) last() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.index
}
