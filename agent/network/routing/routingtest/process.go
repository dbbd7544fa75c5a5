// Package routingtest provides an in-memory router process, for simulated nodes and for tests.
package routingtest

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/skein-dev/skein/internal/network/routestats"
	"github.com/skein-dev/skein/runtime/router"
	"github.com/skein-dev/skein/runtime/router/process"
)

// A Process records the configuration of a router. It runs while it has listeners. The zero value
// is ready to use.
type Process struct {
	// BeforeApply, if set, is called by Apply, which fails if it returns an error.
	BeforeApply func(ctx context.Context, u *router.Update) error

	mu        sync.Mutex
	listeners []process.Listener
	config    *router.Update
}

// Run returns when ctx is done.
func (p *Process) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Stop closes all listeners.
func (p *Process) Stop(context.Context) error {
	p.SetListeners(nil)
	return nil
}

// SetListeners opens the listeners immediately.
func (p *Process) SetListeners(listeners []process.Listener) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listeners = slices.Clone(listeners)
}

// Apply merges u into the configuration.
func (p *Process) Apply(ctx context.Context, u *router.Update) error {
	if p.BeforeApply != nil {
		if err := p.BeforeApply(ctx, u); err != nil {
			return err
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	var c router.Update
	if p.config != nil && !u.Reset {
		c = *p.config
	}
	if u.Settings != nil {
		c.Settings = u.Settings
	}
	c.Version = u.Version
	c.Hosts = merge(c.Hosts, u.Hosts)
	c.Backends = merge(c.Backends, u.Backends)
	c.Secrets = merge(c.Secrets, u.Secrets)
	c.Challenges = merge(c.Challenges, u.Challenges)
	p.config = &c
	return nil
}

// Flush returns immediately, because no earlier router is draining.
func (p *Process) Flush(context.Context) error { return nil }

func merge[V any](old, changes map[string]*V) map[string]*V {
	out := map[string]*V{}
	maps.Copy(out, old)
	maps.Copy(out, changes)
	maps.DeleteFunc(out, func(_ string, v *V) bool { return v == nil })
	return out
}

// Configuration returns the full configuration, or nil before the first Apply.
func (p *Process) Configuration(context.Context) (*router.Update, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.config, nil
}

// Stats returns no counters.
func (p *Process) Stats(context.Context) (routestats.Stats, error) {
	if p.Status().PID == 0 {
		return routestats.Stats{}, process.ErrNotRunning
	}
	return routestats.Stats{}, nil
}

// Status reports all listeners as open.
func (p *Process) Status() process.Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	var status process.Status
	for _, l := range p.listeners {
		status.PID = 1
		status.Listeners = append(status.Listeners, process.ListenerStatus{Listener: l, Open: true})
	}
	return status
}

// Changed returns nil, because the status never changes asynchronously.
func (p *Process) Changed() <-chan struct{} { return nil }
