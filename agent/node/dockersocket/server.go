// Package dockersocket serves the discovery sockets of this node's Pods. A socket answers the calls of
// the Docker Engine API that proxies and monitors need, and refuses all others. The answers come from the
// node's local state and its own containers, so they need no leader.
package dockersocket

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/discovery"
	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

// retryInterval is the time between attempts to serve a socket after an error.
const retryInterval = 5 * time.Second

// A Driver gives sandboxes sockets that outlive the agent. runc.Driver implements it.
type Driver interface {
	Sandboxes(ctx context.Context) ([]container.Sandbox, error)
	// CreateSocket is idempotent, and returns the path that the Pod's containers may mount.
	CreateSocket(ctx context.Context, pod string) (path string, err error)
	// ListenSocket returns container.ErrNotFound for a sandbox without a socket. The listener closes
	// itself when the sandbox is released.
	ListenSocket(pod string) (net.Listener, error)

	Usage(ctx context.Context, pods ...string) ([]container.Usage, error)
	SinceBoot() time.Duration
}

// A Replica is the node's local state.
type Replica interface {
	Store() *state.Store
	// Synced reports whether the state has been updated from a voter since the agent started.
	Synced() bool
}

// Config configures a Server.
type Config struct {
	Node    string
	Address netip.Addr // of the node
	Driver  Driver     // nil if the runtime has no sockets
	Replica Replica
	// Logs reads the log of a Pod on this node.
	Logs func(context.Context, *skeinv1.PodLogsRequest, func(*skeinv1.LogsResponse) error) error
	// Refused gets each call of a Pod that its socket refuses, as "METHOD PATH". It may be nil.
	Refused func(pod, call string)
	Logger  *slog.Logger
}

// A Server serves the sockets of one node. Without any, it is idle.
type Server struct {
	cfg     Config
	log     *slog.Logger
	created notify.Signal
}

// New returns a Server, which answers once Run is called.
func New(cfg Config) *Server {
	return &Server{cfg: cfg, log: cfg.Logger.With("component", "discovery"), created: notify.New()}
}

// Open returns the path of a Pod's socket. It fails unless the Pod's namespace has the grant.
func (s *Server) Open(ctx context.Context, pod *corev1.Pod) (string, error) {
	if s.cfg.Driver == nil {
		return "", errors.New("this node does not support the discovery socket")
	}

	own, err := readListing(s.cfg.Replica.Store(), pod.Namespace)
	if err != nil {
		return "", err
	}
	if len(own.Visible) == 0 {
		return "", errNotGranted(pod.Namespace)
	}

	path, err := s.cfg.Driver.CreateSocket(ctx, string(pod.UID))
	s.created.Notify()
	return path, err
}

func errNotGranted(namespace string) error {
	return fmt.Errorf("namespace %q does not allow the discovery socket (controlled by the namespace annotation %s)", namespace, discovery.AnnotationGrant)
}

// readListing returns an empty Listing if the namespace has none.
func readListing(store *state.Store, namespace string) (*listing.Listing, error) {
	row, ok := store.Get(object.ListingKey(namespace))
	if !ok {
		return &listing.Listing{}, nil
	}
	return object.Decode[listing.Listing](row)
}

// Run serves until ctx is done. The sockets then stay open, and their clients wait for the next agent.
func (s *Server) Run(ctx context.Context) error {
	if s.cfg.Driver == nil {
		<-ctx.Done()
		return nil
	}

	var wg sync.WaitGroup
	defer wg.Wait()
	served := map[string]bool{} // by Pod UID
	closed := make(chan string)
	for {
		var retry <-chan time.Time
		sockets, err := s.unserved(ctx, served)
		if err != nil && ctx.Err() == nil {
			s.log.Warn("cannot open a discovery socket", "err", err)
			retry = time.After(retryInterval)
		}
		for _, sock := range sockets {
			served[sock.sandbox.Pod] = true
			wg.Go(func() { s.serve(ctx, sock, closed) })
		}

		select {
		case <-ctx.Done():
			return nil
		case <-s.created:
		case <-retry:
		case pod := <-closed: // its sandbox may have a new socket by now
			delete(served, pod)
		}
	}
}

// unserved opens the sockets of the sandboxes that are not served yet.
func (s *Server) unserved(ctx context.Context, served map[string]bool) (sockets []*socket, _ error) {
	sandboxes, err := s.cfg.Driver.Sandboxes(ctx)
	errs := []error{err}
	for _, sandbox := range sandboxes {
		if served[sandbox.Pod] {
			continue
		}

		listener, err := s.cfg.Driver.ListenSocket(sandbox.Pod)
		if err == nil {
			sockets = append(sockets, newSocket(s.cfg, sandbox, listener))
		} else if !errors.Is(err, container.ErrNotFound) {
			errs = append(errs, err)
		}
	}
	return sockets, errors.Join(errs...)
}

// serve sends the Pod's UID to closed when its socket is no longer served.
func (s *Server) serve(ctx context.Context, sock *socket, closed chan<- string) {
	err := sock.run(ctx)
	if err != nil {
		s.log.Warn("cannot serve a discovery socket", "pod", sock.sandbox.Namespace+"/"+sock.sandbox.Name, "err", err)
		select {
		case <-ctx.Done():
		case <-time.After(retryInterval):
		}
	}

	select {
	case <-ctx.Done():
	case closed <- sock.sandbox.Pod:
	}
}
