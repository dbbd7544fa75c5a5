package dataplane

import (
	"context"

	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// watchGossip removes and restores endpoints as gossip state changes. It removes the endpoints on
// suspect nodes, and those that their own node reports as not ready.
func (t *DataPlane) watchGossip(ctx context.Context) error {
	for {
		changed := t.cfg.SuspectsChanged()
		reports, reportsChanged := t.cfg.ReadinessReports()
		suspects := map[string]bool{}
		for _, name := range t.cfg.Suspects() {
			suspects[name] = true
		}
		t.mu.Lock()
		var services []state.Key
		for name := range suspects {
			if !t.suspect[name] {
				services = append(services, t.model.servicesOn(name)...)
			}
		}
		for name := range t.suspect {
			if !suspects[name] {
				services = append(services, t.model.servicesOn(name)...)
			}
		}
		for name, report := range reports {
			if t.readiness[name] != report {
				services = append(services, t.model.servicesOn(name)...)
			}
		}
		for name := range t.readiness {
			if reports[name] == nil {
				services = append(services, t.model.servicesOn(name)...)
			}
		}
		t.suspect = suspects
		t.readiness = reports
		t.backends.setSuspects(suspects)
		if t.initialized && len(services) > 0 {
			t.change(ctx, &loadbalancer.Change{}, unique(services))
		}
		t.mu.Unlock()
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-reportsChanged:
		}
	}
}
