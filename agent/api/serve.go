package api

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/auth/identity"
)

// HTTP server limits. Streams can last indefinitely, so only the start of a request has a timeout.
const (
	readHeaderTimeout = 10 * time.Second
	idleTimeout       = 2 * time.Minute
	pingTimeout       = 15 * time.Second // idle time before a ping, and the wait for its reply
	maxHeader         = 64 << 10
	maxConcurrent     = 256 // concurrent calls per HTTP/2 connection
)

func (s *Server) httpServer(h http.Handler) *http.Server {
	return &http.Server{
		Handler: h, ReadHeaderTimeout: readHeaderTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeader,
		HTTP2:    &http.HTTP2Config{MaxConcurrentStreams: maxConcurrent, SendPingTimeout: pingTimeout, PingTimeout: pingTimeout},
		ErrorLog: slog.NewLogLogger(s.httpLog(), slog.LevelDebug),
	}
}

// httpLog returns the handler for the errors of net/http, most of which clients cause.
func (s *Server) httpLog() slog.Handler { return s.Cfg.Logger.With("component", "http").Handler() }

// shutdownTimeout is how long in-flight calls may continue when the agent stops.
const shutdownTimeout = 500 * time.Millisecond

// serve runs server until ctx is done.
func serve(ctx context.Context, server *http.Server, l net.Listener) error {
	base, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	server.BaseContext = func(net.Listener) context.Context { return base }
	done := make(chan error, 1)
	go func() { done <- server.Serve(l) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	}
	stop, cancelStop := context.WithTimeout(base, shutdownTimeout)
	defer cancelStop()
	if server.Shutdown(stop) != nil { // streams never finish by themselves
		cancel()
		_ = server.Close() // the server stops regardless
	}
	if err := <-done; !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// ServeNodes serves other agents and joining nodes until ctx is done.
func (s *Server) ServeNodes(ctx context.Context, nodes, join net.Listener) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return serve(ctx, identity.NodeServer(s.NodeHandler(), s.Cfg.Logger), nodes) })
	group.Go(func() error { return serve(ctx, identity.JoinServer(s.JoinHandler(), s.Cfg.Logger), join) })
	return group.Wait()
}

// ServeClients serves clients on port and on the local socket until ctx is done. The socket
// function opens the local socket; if it is nil, only port is served.
func (s *Server) ServeClients(ctx context.Context, port net.Listener, socket func(context.Context) (net.Listener, error)) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error {
		server := s.httpServer(s.ClientHandler())
		server.Protocols = new(http.Protocols)
		server.Protocols.SetHTTP1(true)
		server.Protocols.SetHTTP2(true)
		return serve(ctx, server, port)
	})
	if socket != nil {
		group.Go(func() error {
			l, err := socket(ctx)
			if err != nil {
				return err
			}
			server := s.httpServer(s.SocketHandler())
			server.Protocols = new(http.Protocols)
			server.Protocols.SetHTTP1(true)
			server.Protocols.SetUnencryptedHTTP2(true)
			return serve(ctx, server, l)
		})
	}
	return group.Wait()
}
