// Package dnsrecords keeps the A and AAAA records of each DNSZone as package zones plans them.
//
// The cluster owns a name if the name has a TXT record with the cluster's ID, the marker. The steps
// are ordered so that the next leader can resume after any of them: a name is listed in the zone's
// status, then marked, then given addresses, and it is removed in the reverse order. Every change
// starts by reading the name, so a record that has lost its marker is left alone.
package dnsrecords

import (
	"context"
	"sync"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/consensus/state"
)

// Config holds the controller's dependencies.
type Config struct {
	ClusterID string
	// Open returns the provider of a zone, without contacting it.
	Open func(dnsprovider.Config) (dnsprovider.Provider, error)
}

// Run runs a worker for each zone until ctx is canceled, so that a slow provider delays no other.
func Run(ctx context.Context, t *controller.Term, cfg Config) error {
	watch := t.Store.Changed(state.Selector{Kind: dnszone.KindName})
	defer watch.Close()
	var workers sync.WaitGroup
	defer workers.Wait()
	running := map[string]context.CancelFunc{} // by UID
	for {
		current := map[string]context.CancelFunc{}
		for _, row := range t.Store.List(dnszone.KindName, "", "") {
			current[row.UID] = running[row.UID]
			if current[row.UID] == nil {
				ctx, cancel := context.WithCancel(ctx)
				current[row.UID] = cancel
				workers.Go(func() { newWorker(t, cfg, row).run(ctx) })
			}
			delete(running, row.UID)
		}
		for _, cancel := range running {
			cancel()
		}
		running = current
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		}
	}
}
