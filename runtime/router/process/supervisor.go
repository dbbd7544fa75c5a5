// Package process runs the router as an unprivileged process that outlives the agent. [Main]
// implements that process, and a [Supervisor] controls it from the agent.
//
// The supervisor opens the listening sockets and passes them to the router, together with the
// router's configuration. When the agent restarts, the new agent adopts the router and gets the
// sockets and the configuration back from it. If the new agent runs a different binary, it starts a
// new router on the same sockets, and the old router drains.
//
// The router's directory is accessible only to root. It contains:
//
//	PID.sock            the control socket of each running router
//	router.N.log        the router's messages; see [Log]
//	access.N.log        the access log
//	empty/              the router's root directory
package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/network/routestats"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/cgroupfs"
	"github.com/skein-dev/skein/runtime/router"
)

// callTimeout limits Apply, Stats and Configuration.
const callTimeout = 5 * time.Second

// ErrNotRunning is returned by Stats if the node has no router.
var ErrNotRunning = errors.New("the router is not running")

var errTimeout = fmt.Errorf("the router did not respond within %v: %w", callTimeout, context.DeadlineExceeded)

// Config configures a Supervisor.
type Config struct {
	Dir string // see [Dir]; created when the first router starts
	// CgroupParent is the parent of the containers' cgroups. If it is empty, the router stays in the
	// agent's cgroup.
	CgroupParent string
	// Program is the binary to run with the argument [Command]. It defaults to the running binary,
	// even if that file has since been replaced.
	Program string
	// OnWait is called when a request waits for an endpoint of a wakeable backend. It must not
	// block, because it delays the router's responses to Apply.
	OnWait func(backend string)
	Logger *slog.Logger

	pingInterval time.Duration // for tests
}

// Status is the state of a node's router.
type Status struct {
	PID      int   // PID of the router that accepts connections; 0 if there is none
	Draining []int // PIDs of earlier routers that still have connections
	Restarts int   // unexpected exits since the agent started
	// Error explains why no router is running although a listener is open, or why a router that
	// runs an earlier binary has not been replaced.
	Error     string
	Listeners []ListenerStatus // sorted by address
}

// Ready reports whether a router accepts connections on all listeners.
func (s Status) Ready() bool {
	return s.PID != 0 && len(s.Listeners) > 0 && !slices.ContainsFunc(s.Listeners, func(l ListenerStatus) bool { return !l.Open })
}

// A Supervisor starts, adopts, configures and replaces a node's router. Its methods are safe for
// concurrent use.
type Supervisor struct {
	cfg     Config
	log     *slog.Logger
	wake    notify.Signal
	changed notify.Signal
	adopted chan struct{} // closed when existing routers have been adopted
	stopped context.Context
	stop    context.CancelFunc
	running sync.Mutex // held while Run controls routers

	// These fields are accessed only by Run.
	build    string
	sockets  sockets
	current  *client // accepts connections; all other routers are draining
	restarts int
	failure  error // error from the last start or exit; cleared when a router starts
	backoff  time.Duration
	startAt  time.Time

	mu       sync.Mutex
	desired  []Listener
	declared bool           // SetListeners has been called
	applied  bool           // Apply has been called
	config   *router.Update // the full configuration; nil until it is applied or adopted
	routers  []*client      // oldest first; written only by Run
	retired  routestats.Stats
	status   Status
}

// NewSupervisor returns a Supervisor. It starts a router once it has a configuration and an open
// listener.
func NewSupervisor(cfg Config) *Supervisor {
	cfg.Program = cmp.Or(cfg.Program, "/proc/self/exe")
	cfg.pingInterval = cmp.Or(cfg.pingInterval, pingInterval)
	s := &Supervisor{
		cfg: cfg, log: cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler)),
		wake: notify.New(), changed: notify.New(), adopted: make(chan struct{}),
		sockets: sockets{open: map[Listener]int{}, failed: map[Listener]bindFailure{}},
	}
	s.stopped, s.stop = context.WithCancel(context.Background())
	return s
}

// SetListeners sets the addresses to listen on. Removing an address does not close its connections.
// If the list is empty, the router drains and exits. Until the first call, an adopted router keeps
// its listeners.
func (s *Supervisor) SetListeners(listeners []Listener) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.desired = slices.Clone(listeners)
	s.declared = true
	s.wake.Notify()
}

// Apply changes the configuration, and returns when the running routers have applied the change.
// Even if Apply returns an error, the Supervisor keeps the change, unless the error occurred while
// routers were still being adopted. The caller must not modify u's entries afterward.
func (s *Supervisor) Apply(ctx context.Context, u *router.Update) error {
	ctx, cancel := context.WithTimeoutCause(ctx, callTimeout, errTimeout)
	defer cancel()
	if err := s.awaitAdoption(ctx); err != nil {
		return err
	}
	f := encode(request{Op: opApply, Update: u})
	s.mu.Lock()
	s.config = merge(s.config, u)
	if !s.applied {
		s.applied = true
		s.wake.Notify()
	}
	wait := s.broadcast(f)
	s.mu.Unlock()
	return wait(ctx)
}

// Flush returns when every router has applied all earlier changes or has exited. Unlike Apply, it
// does not give up on a draining router, which still forwards the requests of its open connections.
// The wait is bounded, because a router that stops responding is killed.
func (s *Supervisor) Flush(ctx context.Context) error {
	s.mu.Lock()
	routers := slices.Clone(s.routers)
	s.mu.Unlock()

	ping := encode(request{Op: opPing}) // routers of all releases answer requests in order
	for _, c := range routers {
		if err := c.send(ping).wait(ctx); err != nil && !errors.Is(err, errExited) {
			return err
		}
	}
	return nil
}

// broadcast sends a request to all routers. The caller holds s.mu. The returned function waits for
// all responses, and returns an error if a router that is not draining has failed. A router's exit
// is not an error, because its replacement gets the full configuration.
func (s *Supervisor) broadcast(f frame) (wait func(context.Context) error) {
	routers := slices.Clone(s.routers)
	calls := make([]*call, len(routers))
	for i, c := range routers {
		calls[i] = c.send(f)
	}
	return func(ctx context.Context) error {
		var result error
		for i, call := range slices.Backward(calls) { // the newest router gets the full timeout
			err := call.wait(ctx)
			if _, draining := routers[i].snapshot(); !draining && !errors.Is(err, errExited) {
				result = cmp.Or(result, err)
			}
		}
		return result
	}
}

// Configuration returns the full configuration, or nil if there is none. Before the first Apply, it
// returns the adopted router's configuration. The caller must not modify its entries.
func (s *Supervisor) Configuration(ctx context.Context) (*router.Update, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, callTimeout, errTimeout)
	defer cancel()
	if err := s.awaitAdoption(ctx); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.config == nil {
		return nil, nil
	}
	return merge(nil, s.config), nil
}

// Stats returns the sum of the counters of all routers, including those that are draining or have
// exited. A counter decreases only if Started changes or its route is deleted.
func (s *Supervisor) Stats(ctx context.Context) (routestats.Stats, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, callTimeout, errTimeout)
	defer cancel()
	if err := s.awaitAdoption(ctx); err != nil {
		return routestats.Stats{}, err
	}
	s.mu.Lock()
	wait := s.broadcast(encode(request{Op: opStats}))
	s.mu.Unlock()
	if err := wait(ctx); err != nil {
		return routestats.Stats{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retired.Started.IsZero() {
		return routestats.Stats{}, ErrNotRunning
	}
	prune(&s.retired, s.config)
	all := []routestats.Stats{s.retired}
	for _, c := range s.routers {
		stats, _ := c.snapshot()
		all = append(all, stats)
	}
	return sum(all...), nil
}

func (s *Supervisor) awaitAdoption(ctx context.Context) error {
	select {
	case <-s.adopted:
		return nil
	default: // check adoption first, in case ctx is also done
	}
	select {
	case <-s.adopted:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Status returns the router's state. It does not block.
func (s *Supervisor) Status() Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	status := s.status
	status.Draining = slices.Clone(status.Draining)
	status.Listeners = slices.Clone(status.Listeners)
	return status
}

// Changed returns a channel that is signaled when Status changes. It supports a single receiver.
func (s *Supervisor) Changed() <-chan struct{} { return s.changed.C() }

// Stop kills all routers. It is used when the node is removed from its cluster, and may be called
// before, during or after Run. The Supervisor starts no routers afterward.
func (s *Supervisor) Stop(ctx context.Context) error {
	s.stop()
	s.running.Lock()
	defer s.running.Unlock()
	if err := Kill(ctx, s.cfg.Dir); err != nil {
		return err
	}
	cgroupfs.Remove(s.cgroup())
	s.setStatus(Status{})
	return nil
}

func (s *Supervisor) setStatus(status Status) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.status
	if old.PID != status.PID || old.Restarts != status.Restarts || old.Error != status.Error ||
		!slices.Equal(old.Draining, status.Draining) || !slices.Equal(old.Listeners, status.Listeners) {
		s.status = status
		s.changed.Notify()
	}
}

// onEvent is called when a router has sent an event or has exited.
func (s *Supervisor) onEvent(waiting []string) {
	if len(waiting) == 0 {
		s.wake.Notify()
	}
	if s.cfg.OnWait != nil {
		for _, backend := range waiting {
			s.cfg.OnWait(backend)
		}
	}
}
