package main

import (
	"context"
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/internal/protocol/compat"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const port = 7373

// A machine is one simulated agent.
type machine struct {
	*swarm
	name    string
	addr    netip.AddrPort
	ordinal int // position in the swarm

	id       *identity.Identity
	dialer   *identity.Dialer
	http     *http.Client
	leader   string
	assigned pods

	index uint64 // last store index received
	epoch string // epoch of that index
}

// dialFrom connects from the machine's own address.
func (m *machine) dialFrom(ctx context.Context, network, addr string) (net.Conn, error) {
	d := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(m.addr.Addr(), 0))}
	return d.DialContext(ctx, network, addr)
}

// trust accepts every peer whose certificate the CA has signed.
func trust(string, crypto.PublicKey, string) error { return nil }

// join tries the seed nodes in turn until one admits the machine.
func (m *machine) join(ctx context.Context) error {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return err
	}
	self := identity.Joiner{Name: m.name, Advertise: m.addr.String(), Key: key, Dial: m.dialFrom, Format: compat.Format}
	for try := m.ordinal; ; try++ {
		seed := m.seeds[try%len(m.seeds)]
		res, err := self.Join(ctx, seed, m.token)
		if err != nil {
			if try-m.ordinal > 200 { // 20s, enough for a leader change
				return fmt.Errorf("join through %s: %w", seed, err)
			}
			if !sleep(ctx, 100*time.Millisecond) {
				return ctx.Err()
			}
			continue
		}
		material, err := identity.FromJoin(m.name, key, res)
		if err != nil {
			return err
		}
		if m.id, err = identity.New(material); err != nil {
			return err
		}
		for _, p := range material.Peers {
			m.addNode(p.Name, p.Addr)
		}
		m.addNode(m.name, m.addr)
		m.add(func(c *counts) { c.Joined++ })
		break
	}
	m.dialer = identity.NewDialer(m.id, trust, m.dialFrom)
	m.http = identity.NodeClient(func(ctx context.Context, node string) (net.Conn, error) {
		addr, ok := m.lookup(node)
		if !ok {
			return nil, fmt.Errorf("dial node %s: unknown address", node)
		}
		return m.dialer.Dial(ctx, addr.String(), identity.ProtoNode, node)
	})
	return nil
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

func (m *machine) client(node string) skeinv1connect.PeerServiceClient {
	return skeinv1connect.NewPeerServiceClient(connect.NewClient(connecthttp.NewTransport(m.http, "http://"+node)))
}

// run runs the machine's listeners, gossip, store follower and status reports.
func (m *machine) run(ctx context.Context) error {
	stream, err := identity.ListenTCP(ctx, m.addr.String())
	if err != nil {
		return err
	}
	packets, err := new(net.ListenConfig).ListenPacket(ctx, "udp", m.addr.String())
	if err != nil {
		return errors.Join(err, stream.Close())
	}
	quiet := slog.New(slog.DiscardHandler)
	mux := identity.NewMux(stream, m.id, trust, quiet)
	g, err := m.gossip(mux, packets, quiet)
	if err != nil {
		return errors.Join(err, stream.Close(), packets.Close())
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return mux.Run(ctx) })
	group.Go(func() error { return g.Run(ctx) })
	group.Go(func() error {
		if _, err := g.Join(ctx, m.seeds[m.ordinal%len(m.seeds):][:1]); err != nil {
			return nil //nolint:nilerr // shutting down
		}
		m.addToRing(m.name, g)
		return nil
	})
	group.Go(func() error { return m.follow(ctx) })
	group.Go(func() error { return m.report(ctx) })
	return group.Wait()
}

func (m *machine) gossip(mux *identity.Mux, packets net.PacketConn, log *slog.Logger) (*gossip.Gossip, error) {
	load := gossip.Load{Cores: 32, MemoryMB: 128 << 10, DiskMB: 1 << 20, CPU: 300, Memory: 400, Disk: 200}
	return gossip.New(gossip.Config{
		Name: m.name, Advertise: m.addr, Incarnation: 1,
		Packets: packets, Streams: mux.Listener(identity.ProtoGossip),
		Dial: func(ctx context.Context, name string, addr netip.AddrPort) (net.Conn, error) {
			if name == "" {
				name = m.nameAt(addr)
			}
			return m.dialer.Dial(ctx, addr.String(), identity.ProtoGossip, name)
		},
		DialPacket: func(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
			d := net.Dialer{LocalAddr: net.UDPAddrFromAddrPort(netip.AddrPortFrom(m.addr.Addr(), 0))}
			return d.DialContext(ctx, "udp", addr.String())
		},
		Keys:      m.id.GossipKeys(),
		Meta:      func() gossip.Meta { return gossip.Meta{Format: 1, Incarnation: 1, Load: load} },
		Known:     m.knows,
		Report:    func(gossip.Report) {},
		Simulated: &gossip.Simulated{Ring: m.ring.Load, Addr: m.lookup, Real: m.isReal},
		Sign:      m.id.Claim,
		Verify:    func(string, []byte, []byte) bool { return true },
		Logger:    log,
	})
}

// isReal reports whether a node is a real agent and not part of the swarm.
func (s *swarm) isReal(name string) bool {
	addr, ok := s.lookup(name)
	return ok && slices.Contains(s.seeds, addr.String())
}

// addToRing adds a machine to the ring once the real nodes know about the machine.
func (s *swarm) addToRing(name string, g *gossip.Gossip) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ringMembers[name] = g
	s.ringChanged = true
}

// ringInterval is the maximum delay before the machines see a ring change. It stands in for the
// gossip delay of a real cluster.
const ringInterval = 200 * time.Millisecond

// runRing rebuilds the shared ring whenever its members change.
func (s *swarm) runRing(ctx context.Context) {
	for sleep(ctx, ringInterval) {
		s.mu.Lock()
		if !s.ringChanged {
			s.mu.Unlock()
			continue
		}
		s.ringChanged = false
		var names []string
		for name, addr := range s.known {
			if s.ringMembers[name] != nil || slices.Contains(s.seeds, addr.String()) {
				names = append(names, name)
			}
		}
		all := slices.Collect(maps.Values(s.ringMembers))
		s.mu.Unlock()
		s.ring.Store(gossip.NewRing(names, nil))
		for _, g := range all {
			g.Refresh()
		}
	}
}

// nameAt returns the name of the node with the given address.
func (s *swarm) nameAt(addr netip.AddrPort) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, a := range s.known {
		if a == addr {
			return name
		}
	}
	return ""
}
