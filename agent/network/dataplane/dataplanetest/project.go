package dataplanetest

import (
	"context"
	"net/netip"
	"slices"
	"sync"

	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/relay"
)

// Admits simulates a new connection to a local Pod, and reports whether its ingress rules admit it.
func (t *Table) Admits(client netip.Addr, protocol loadbalancer.Protocol, server netip.AddrPort) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	policy := t.cfg.Policy
	class, isolated := policy.Ingress[server.Addr()]
	if !isolated || class.Allows(client, protocol, server.Port()) {
		return true
	}

	if slices.Contains(policy.Watched, server.Addr()) && t.cfg.Pods.Contains(client) {
		t.denied = append(t.denied, loadbalancer.Denied{Client: client, Protocol: protocol, Server: server})
	}
	return slices.Contains(policy.Lenient, server.Addr())
}

// TakeDenied returns what Admits has noted since the last call.
func (t *Table) TakeDenied() ([]loadbalancer.Denied, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	denied := t.denied
	t.denied = nil
	return denied, nil
}

// A Relay records its configuration.
type Relay struct {
	mu     sync.Mutex
	config relay.Config
	err    error
}

// Set records cfg.
func (r *Relay) Set(cfg relay.Config) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.config = cfg
}

// Config returns the last configuration.
func (r *Relay) Config() relay.Config {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.config
}

// Fail makes Sync and Status return err.
func (r *Relay) Fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = err
}

// Sync returns the error that was passed to Fail.
func (r *Relay) Sync() error {
	_, err := r.Status()
	return err
}

// Status returns the error that was passed to Fail.
func (r *Relay) Status() (relay.Status, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return relay.Status{}, r.err
}

// LookUp finds no visitors.
func (*Relay) LookUp(netip.Addr) ([]netip.Prefix, error) { return nil, nil }

// Run waits until ctx is canceled.
func (*Relay) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Stop clears the configuration.
func (r *Relay) Stop() error {
	r.Set(relay.Config{})
	return nil
}
