package dataplane

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

const (
	// leaderTimeout is how long clients are kept waiting while wake requests to the leader fail. It
	// is longer than an election takes.
	leaderTimeout     = 15 * time.Second
	wakeCallTimeout   = 2 * time.Second
	wakeRetryInterval = 200 * time.Millisecond
	// listenTimeout is how long a Pod without a readiness probe may take to open its port.
	listenTimeout = time.Minute
	// dialTimeout limits one attempt to connect to a Pod's port, because a NetworkPolicy may drop
	// the packets.
	dialTimeout = 100 * time.Millisecond
)

// A demandPhase says whether new connections to an on-demand Service are held, and why.
type demandPhase int

const (
	serving  demandPhase = iota
	noPod                // no endpoint is ready
	noSocket             // an endpoint is ready, but may not be listening yet
)

// A demand is the state of a Service whose workload may sleep. The DataPlane's mu guards it.
type demand struct {
	phase     demandPhase
	held      map[loadbalancer.Frontend]uint16 // destination port of the last held connection, by frontend
	requested bool                             // a wake request must be sent to the leader
	noLeader  bool                             // wake requests have failed for leaderTimeout
	// waking and probing are true while wake and awaitSocket, respectively, are running.
	waking, probing bool
}

// wakeable reports whether clients of s should wait for a ready endpoint instead of being refused.
// The caller holds mu.
func (t *DataPlane) wakeable(s *service) bool {
	if s.Annotations[autoscaling.AnnotationOnDemand] == "" {
		return false
	}
	d := t.demands[object.KeyOf(s.Service)]
	return d == nil || !d.noLeader
}

// holdFrontends updates the demand phase of s, and sets Hold on its frontends if new connections
// must be held. The caller holds mu.
func (t *DataPlane) holdFrontends(s *service, frontends map[loadbalancer.Frontend]loadbalancer.Service) {
	if s.Annotations[autoscaling.AnnotationOnDemand] == "" {
		delete(t.demands, object.KeyOf(s.Service))
		return
	}
	d := t.demands[object.KeyOf(s.Service)]
	if d == nil {
		d = &demand{held: map[loadbalancer.Frontend]uint16{}}
		t.demands[object.KeyOf(s.Service)] = d
	}
	switch ready, _ := t.targets(s); {
	case d.noLeader:
		d.phase = serving
	case len(ready) == 0:
		d.phase = noPod
	case d.phase == noPod:
		d.phase = noSocket
	}
	t.demandChanged.Notify()
	if d.phase == serving {
		clear(d.held)
		return
	}
	for f, svc := range frontends {
		svc.Hold = f.Protocol != loadbalancer.UDP
		frontends[f] = svc
	}
}

// WakeBackend starts the workload behind one of the router's backends. It returns immediately.
func (t *DataPlane) WakeBackend(name string) {
	key, _ := parseBackend(name)
	select {
	case t.wakes <- key:
	default: // the router repeats the call every second
	}
}

// connectionHeld is called when a connection to a frontend is held. It records the port and, if no
// Pod is ready, requests a start of the workload.
func (t *DataPlane) connectionHeld(f loadbalancer.Frontend, port uint16) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, d := range t.demands {
		if t.model.services[key].frontends[f].Hold {
			d.held[f] = port
			d.requested = d.requested || d.phase == noPod
			t.demandChanged.Notify()
		}
	}
}

// serveDemands starts the goroutines that hold connections, wake workloads and wait for new Pods to
// listen, as on-demand Services and held projects need them.
func (t *DataPlane) serveDemands(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	holding := false
	for {
		var woken state.Key
		select {
		case <-ctx.Done():
			return nil
		case woken = <-t.wakes:
		case <-t.demandChanged:
		}
		t.mu.Lock()
		if !holding && len(t.demands)+len(t.held) > 0 {
			holding = true
			wg.Go(func() { t.holdConnections(ctx) })
		}
		for namespace, p := range t.held {
			if p.phase == awaitingNodes && !p.resuming {
				p.resuming = true
				wg.Go(func() { t.resume(ctx, namespace, p) })
			}
		}
		for key, d := range t.demands {
			d.requested = d.requested || key == woken
			if d.requested && !d.waking {
				d.waking = true
				wg.Go(func() { t.wake(ctx, key, d) })
			}
			if d.phase == noSocket && !d.probing {
				d.probing = true
				wg.Go(func() { t.awaitSocket(ctx, key, d) })
			}
		}
		t.mu.Unlock()
	}
}

// holdConnections reads the kernel's queue of held connections until ctx is canceled.
func (t *DataPlane) holdConnections(ctx context.Context) {
	for logged := false; ; logged = true {
		err := t.cfg.Table.Hold(ctx, t.connectionHeld)
		if err != nil && !logged {
			t.log.Warn("cannot hold connections to sleeping workloads", "err", err)
		}
		t.holdErr.Store(&err)
		if !pause(ctx, 5*time.Second) {
			return
		}
		t.holdErr.Store(nil)
	}
}

// HoldError returns the reason why this node cannot hold connections, or nil.
func (t *DataPlane) HoldError() error {
	if err := t.holdErr.Load(); err != nil {
		return *err
	}
	return nil
}

// wake asks the leader to start the workload of a Service, and retries until the request succeeds.
// If it keeps failing for leaderTimeout, the Service's connections are no longer held.
func (t *DataPlane) wake(ctx context.Context, key state.Key, d *demand) {
	for start := time.Now(); ; {
		t.mu.Lock()
		d.requested = false
		t.mu.Unlock()
		call, cancel := context.WithTimeout(ctx, wakeCallTimeout)
		err := t.cfg.Wake(call, key)
		cancel()

		t.mu.Lock()
		current := t.demands[key] == d
		if failed := err != nil && time.Since(start) >= leaderTimeout; current && failed != d.noLeader {
			d.noLeader = failed
			if failed {
				t.log.Warn("cannot start a sleeping workload; refusing its connections", "service", key.Namespace+"/"+key.Name, "err", err)
			}
			t.change(ctx, &loadbalancer.Change{}, []state.Key{key})
		}
		t.mu.Unlock()
		// After a success, the pause limits the rate of calls during a burst of connections.
		if !pause(ctx, wakeRetryInterval) || err == nil || !current {
			break
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	d.waking = false
	t.demandChanged.Notify()
}

// awaitSocket releases the held connections once the new Pod is listening. A Pod without a
// readiness probe is ready as soon as it runs, and would reset connections that arrive too early.
func (t *DataPlane) awaitSocket(ctx context.Context, key state.Key, d *demand) {
	for start, delay := time.Now(), time.Duration(0); time.Since(start) < listenTimeout; {
		t.mu.Lock()
		var targets []netip.AddrPort
		if t.demands[key] == d && d.phase == noSocket {
			targets = probeTargets(t.model.services[key], d)
		}
		needAll := len(d.held) > 0 // without held connections, any one open port is enough
		t.mu.Unlock()
		refused := slices.DeleteFunc(slices.Clone(targets), func(at netip.AddrPort) bool { return !t.refuses(ctx, at) })
		if len(refused) == 0 || !needAll && len(refused) < len(targets) {
			break
		}

		delay = min(delay+5*time.Millisecond, 250*time.Millisecond)
		if !pause(ctx, delay) {
			return
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	d.probing = false
	if t.demands[key] == d && d.phase == noSocket {
		d.phase = serving
		t.change(ctx, &loadbalancer.Change{}, []state.Key{key})
	}
}

// probeTargets returns one endpoint for each frontend that has a held connection. If no connection
// is held, it returns one for every TCP frontend.
func probeTargets(s *service, d *demand) []netip.AddrPort {
	var out []netip.AddrPort
	for f, svc := range s.frontends {
		port, held := d.held[f]
		switch {
		case !svc.Hold || len(svc.Endpoints) == 0 || !held && len(d.held) > 0:
		case f.Protocol == loadbalancer.TCP:
			out = append(out, svc.Endpoints[0])
		case held:
			out = append(out, netip.AddrPortFrom(svc.Endpoints[0].Addr(), port))
		}
	}
	slices.SortFunc(out, netip.AddrPort.Compare)
	return slices.Compact(out)
}

func (t *DataPlane) refuses(ctx context.Context, at netip.AddrPort) bool {
	if t.cfg.Connect == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return errors.Is(t.cfg.Connect(ctx, at), syscall.ECONNREFUSED)
}

// AwaitIndex waits until the changes to Services and Closures up to a log index are in effect.
func (t *DataPlane) AwaitIndex(ctx context.Context, index uint64) error {
	return t.await(ctx, func() bool { return t.index >= index })
}

// await waits until the table has a model for which done returns true. It fails if the table cannot be
// written. done is called with mu held.
func (t *DataPlane) await(ctx context.Context, done func() bool) error {
	for {
		t.mu.Lock()
		reached := t.initialized && done()
		err := t.tableErr
		t.mu.Unlock()
		if err != nil {
			return err
		}
		if reached {
			return nil
		}
		if !pause(ctx, 5*time.Millisecond) {
			return context.Cause(ctx)
		}
	}
}

// pause waits for d. It returns false if ctx is canceled first.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
