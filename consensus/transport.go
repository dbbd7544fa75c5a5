package consensus

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// TransportConfig configures the Raft transport. Allow, Timeout and Logger are optional.
type TransportConfig struct {
	Name     string // this node's name
	Listener net.Listener
	Dial     func(ctx context.Context, name string) (net.Conn, error)
	Allow    func(net.Conn) bool // authorizes an incoming connection; nil allows all
	Timeout  time.Duration       // per RPC, or per 256 KB of a snapshot; default 5 s
	Logger   *slog.Logger
}

// dialTimeout limits each connection attempt, regardless of the RPC timeout.
const dialTimeout = 2 * time.Second

// NewTransport returns a transport that addresses nodes by name. Closing it, as Node.Run does,
// closes the listener and all connections.
func NewTransport(cfg TransportConfig) *raft.NetworkTransport {
	if cfg.Timeout == 0 {
		cfg.Timeout = 5 * time.Second
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	ctx, cancel := context.WithCancel(context.Background()) // raft passes no context; canceled by Close
	return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:                  &stream{cfg: cfg, ctx: ctx, cancel: cancel, conns: make(map[*streamConn]struct{})},
		MaxPool:                 3,
		Timeout:                 cfg.Timeout,
		Logger:                  newRaftLogger(cfg.Logger),
		MsgpackUseNewTimeFormat: true,
	})
}

// stream is raft's stream layer. It tracks connections because raft does not close the ones it
// accepts.
type stream struct {
	cfg    TransportConfig
	ctx    context.Context
	cancel context.CancelFunc

	mu    sync.Mutex
	conns map[*streamConn]struct{} // nil once closed
}

var _ raft.StreamLayer = (*stream)(nil)

func (s *stream) Accept() (net.Conn, error) {
	for {
		conn, err := s.cfg.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if s.cfg.Allow == nil || s.cfg.Allow(conn) {
			return s.track(conn)
		}
		_ = conn.Close() // unauthorized peer
	}
}

func (s *stream) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, min(timeout, dialTimeout))
	defer cancel()
	conn, err := s.cfg.Dial(ctx, string(target))
	if err != nil {
		return nil, err
	}
	return s.track(conn)
}

func (s *stream) track(conn net.Conn) (net.Conn, error) {
	c := &streamConn{Conn: conn, stream: s}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conns == nil {
		return nil, errors.Join(net.ErrClosed, conn.Close())
	}
	s.conns[c] = struct{}{}
	return c, nil
}

// Close closes the listener and every connection.
func (s *stream) Close() error {
	s.cancel()
	err := s.cfg.Listener.Close()
	s.mu.Lock()
	conns := s.conns
	s.conns = nil
	s.mu.Unlock()
	for c := range conns {
		_ = c.Conn.Close() // best effort during shutdown
	}
	return err
}

// Addr returns the node name, which raft uses as this node's address.
func (s *stream) Addr() net.Addr { return nameAddr(s.cfg.Name) }

type streamConn struct {
	net.Conn
	stream *stream
}

func (c *streamConn) Close() error {
	c.stream.mu.Lock()
	delete(c.stream.conns, c)
	c.stream.mu.Unlock()
	return c.Conn.Close()
}

type nameAddr string

func (nameAddr) Network() string  { return "skein" }
func (a nameAddr) String() string { return string(a) }
