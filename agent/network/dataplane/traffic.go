package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// Traffic returns each Service's connection counts on this node, summed over its ports. They cover
// traffic from the node, from its Pods and to its node ports. Services without frontends, such as
// headless ones, are omitted.
func (t *DataPlane) Traffic(ctx context.Context) (map[state.Key]loadbalancer.Traffic, error) {
	byPort, err := t.cfg.Table.Traffic(ctx)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.initialized {
		return nil, errors.New("the Service table has not been written yet")
	}
	out := map[state.Key]loadbalancer.Traffic{}
	for key, s := range t.model.services {
		for f := range s.frontends {
			if traffic, counted := byPort[f]; counted {
				sum := out[key]
				out[key] = loadbalancer.Traffic{Total: sum.Total + traffic.Total, Open: sum.Open + traffic.Open}
			}
		}
	}
	return out, nil
}

// OpenByEndpoint counts the open connections through this node to the given endpoints, across all
// Services. The result has an entry for every address.
func (t *DataPlane) OpenByEndpoint(ctx context.Context, addresses []string) (map[string]int64, error) {
	open, err := t.cfg.Table.OpenByEndpoint(ctx)
	if err != nil {
		return nil, err
	}
	out := make(map[string]int64, len(addresses))
	for _, text := range addresses {
		addr, err := netip.ParseAddr(text)
		if err != nil {
			return nil, fmt.Errorf("parse endpoint address: %w", err)
		}
		out[text] = int64(open[addr])
	}
	return out, nil
}
