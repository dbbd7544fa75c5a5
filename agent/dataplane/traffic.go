package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// Traffic is what has come to each Service through this machine, by all of its ports: from
// this machine, from its Pods, and to its node ports. Services without a port of their own,
// such as headless ones, are not in it.
func (t *DataPlane) Traffic(ctx context.Context) (map[state.Key]loadbalancer.Traffic, error) {
	byPort, err := t.cfg.Table.Traffic(ctx)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.begun {
		return nil, errors.New("the table of Services was not written yet")
	}
	out := map[state.Key]loadbalancer.Traffic{}
	for key, s := range t.model.services {
		for f := range s.fronts {
			if one, counted := byPort[f]; counted {
				sum := out[key]
				out[key] = loadbalancer.Traffic{Begun: sum.Begun + one.Begun, Open: sum.Open + one.Open}
			}
		}
	}
	return out, nil
}

// OpenByEndpoint counts the open connections that have come to some endpoints through this
// machine, by any Service. Each of the addresses is in the answer.
func (t *DataPlane) OpenByEndpoint(ctx context.Context, addresses []string) (map[string]int64, error) {
	open, err := t.cfg.Table.OpenByEndpoint(ctx)
	if err != nil {
		return nil, err
	}
	out := make(map[string]int64, len(addresses))
	for _, text := range addresses {
		addr, err := netip.ParseAddr(text)
		if err != nil {
			return nil, fmt.Errorf("read the address of an endpoint: %w", err)
		}
		out[text] = int64(open[addr]) //nolint:gosec // a count
	}
	return out, nil
}
