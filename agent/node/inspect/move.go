package inspect

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/network"
)

const (
	maxConnections = 1024 // of one Pod
	parallelProbes = 128
	probeTimeout   = time.Second
)

// MoveSandboxes are Sandboxes that support the comparison of a project's two sides in a move from Docker.
type MoveSandboxes interface {
	// Outgoing returns the established TCP connections that a Pod has opened.
	Outgoing(pod string) ([]network.Connection, error)
	// DialHost connects from the host's own network. It returns errors.ErrUnsupported if the node does not
	// use Docker.
	DialHost(ctx context.Context, address netip.AddrPort) (net.Conn, error)
}

func (i *Inspector) connectionsOf(pod string) (list []*skeinv1.OutgoingConnection, _ error) {
	sandboxes, supported := i.Sandboxes.(MoveSandboxes)
	if !supported {
		return nil, nil
	}

	outgoing, err := sandboxes.Outgoing(pod)
	plain := func(a netip.AddrPort) string { return netip.AddrPortFrom(a.Addr().Unmap(), a.Port()).String() }
	for _, c := range outgoing {
		if remote := c.Remote.Addr().Unmap(); !remote.IsLoopback() && len(list) < maxConnections {
			list = append(list, &skeinv1.OutgoingConnection{Local: plain(c.Local), Remote: plain(c.Remote)})
		}
	}
	return list, err
}

// probeHost reports for each address whether it accepts a connection.
func (i *Inspector) probeHost(ctx context.Context, addresses []string) (map[string]bool, error) {
	sandboxes, supported := i.Sandboxes.(MoveSandboxes)
	if !supported || len(addresses) == 0 {
		return nil, nil
	}

	var mu sync.Mutex
	accepts := map[string]bool{}
	var group errgroup.Group
	group.SetLimit(parallelProbes)
	for _, text := range addresses {
		group.Go(func() error {
			address, err := netip.ParseAddrPort(text)
			if err != nil {
				return err
			}

			limited, cancel := context.WithTimeout(ctx, probeTimeout)
			defer cancel()
			conn, err := sandboxes.DialHost(limited, address)
			if errors.Is(err, errors.ErrUnsupported) {
				return nil
			}
			if err == nil {
				_ = conn.Close() // nothing was sent
			}

			mu.Lock()
			defer mu.Unlock()
			accepts[text] = err == nil
			return ctx.Err()
		})
	}
	return accepts, group.Wait()
}
