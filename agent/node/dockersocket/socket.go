package dockersocket

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/netutil"
	"golang.org/x/time/rate"

	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/container"
)

// The limits of one socket. Further connections and requests wait.
const (
	// Dozzle keeps a stream of statistics open for every container. The streams leave connections for other calls.
	maxConnections = 512
	maxStreams     = 16  // of events
	maxFollowers   = 448 // streams of statistics and logs
	maxHeaderBytes = 16 << 10

	// Traefik inspects every container after each event.
	requestRate  = 500 // per second
	requestBurst = 2000

	readTimeout  = 10 * time.Second
	writeTimeout = 10 * time.Second
	idleTimeout  = 30 * time.Second
)

// drainTimeout is how long a stopping agent waits for running requests. caddy-docker-proxy drops all
// its sites after one failed call.
const drainTimeout = time.Second

// A socket serves one Pod.
type socket struct {
	cfg      Config
	sandbox  container.Sandbox
	listener net.Listener

	requests  *rate.Limiter
	streams   atomic.Int32
	followers atomic.Int32
	view      atomic.Pointer[view]
	stopping  chan struct{}
}

func newSocket(cfg Config, sandbox container.Sandbox, listener net.Listener) *socket {
	return &socket{cfg: cfg, sandbox: sandbox, listener: listener, requests: rate.NewLimiter(requestRate, requestBurst), stopping: make(chan struct{})}
}

// run serves until ctx is done or the listener is closed.
func (s *socket) run(ctx context.Context) error {
	listings := s.cfg.Replica.Store().Changed(state.Selector{Kind: listing.KindListing})
	defer listings.Close()
	s.refresh()

	server := &http.Server{
		Handler: s.handler(), MaxHeaderBytes: maxHeaderBytes, ReadTimeout: readTimeout, IdleTimeout: idleTimeout,
		ErrorLog: slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer s.drain(ctx, server)

	failed := make(chan error, 1)
	wg.Go(func() { failed <- server.Serve(netutil.LimitListener(s.listener, maxConnections)) })
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-listings.C():
			s.refresh()
		case err := <-failed:
			if errors.Is(err, net.ErrClosed) {
				return nil
			}
			return err
		}
	}
}

// drain stops accepting before it ends the event streams, so that their clients reconnect to the next agent.
func (s *socket) drain(ctx context.Context, server *http.Server) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	defer cancel()

	server.RegisterOnShutdown(func() { close(s.stopping) })
	if err := server.Shutdown(ctx); err != nil {
		_ = server.Close() // it can only fail to close the listener again
	}
}

// refresh replaces the view if the Listings now give other answers.
func (s *socket) refresh() {
	old := s.view.Load()
	next := s.readView()
	if old != nil && old.equal(next) {
		return
	}

	next.since = time.Now()
	next.replaced = make(chan struct{})
	next.recent = changes(old, next)
	s.view.Store(next)
	if old != nil {
		close(old.replaced)
	}
}
