package providers

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/network/dnsprovider"
)

// parentCacheTime is how long a parent counts as not delegated. Many names share their parents, and
// a failover reads all of them.
const parentCacheTime = time.Minute

// parents returns the names between a zone and a name in it, shortest first. It omits both.
func parents(zone, name string) (out []string) {
	for {
		_, name, _ = strings.Cut(name, ".")
		if len(name) <= len(zone) {
			slices.Reverse(out)
			return out
		}
		out = append(out, name)
	}
}

// delegations wraps the backend of an HTTP API, which returns and accepts records even if NS records
// hide them from resolvers.
type delegations struct {
	backend
	zone string

	mu          sync.Mutex
	undelegated map[string]bool // cleared when it expires
	expires     time.Time
}

func withDelegations(b backend, zone string) *delegations {
	return &delegations{backend: b, zone: zone, undelegated: map[string]bool{}}
}

func (d *delegations) get(ctx context.Context, name string) ([]record, error) {
	for _, parent := range parents(d.zone, name) {
		if d.cached(parent) {
			continue
		}
		if _, err := d.getUndelegated(ctx, parent); err != nil {
			return nil, err
		}

		d.mu.Lock()
		d.undelegated[parent] = true
		d.mu.Unlock()
	}
	return d.getUndelegated(ctx, name)
}

// getUndelegated returns the records of a name, unless it is the top of a child zone.
func (d *delegations) getUndelegated(ctx context.Context, name string) ([]record, error) {
	records, err := d.backend.get(ctx, name)
	if name != d.zone && slices.ContainsFunc(records, func(r record) bool { return r.typ == "NS" }) {
		return nil, &dnsprovider.DelegatedError{Zone: name}
	}
	return records, err
}

func (d *delegations) cached(parent string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	if now := time.Now(); now.After(d.expires) {
		clear(d.undelegated)
		d.expires = now.Add(parentCacheTime)
	}
	return d.undelegated[parent]
}
