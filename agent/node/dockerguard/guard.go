// Package dockerguard keeps skein and a Docker engine from running the same project. It holds back the
// Pods of a project that skein does not own, and stops Docker's containers of one that Docker does not. It
// also keeps the networks and the inert containers of such projects in Docker, and finds the host's jobs that use them.
//
// It decides from the node's local state, and so needs no leader. While no project of this node has
// left Docker, it has no timer and no connection.
package dockerguard

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/docker/inert"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/internal/signals/notify"
)

const (
	// syncTimeout is how long a restarted guard waits for a leader before it trusts the saved records.
	syncTimeout = 3 * time.Second
	// pollInterval applies while there is no stream of events, and after a failure.
	pollInterval = time.Second
	// resync recovers from a stream that has silently stopped.
	resync = time.Minute
	// callTimeout limits a call that a healthy daemon answers at once.
	callTimeout = 5 * time.Second
	// bootTimeout is how long after the agent's start Pods wait for a daemon that would start their project.
	bootTimeout = time.Minute
	// awaitInterval is the time between the checks of Await.
	awaitInterval = 2 * time.Millisecond
)

// Replica is the node's local state.
type Replica interface {
	Store() *state.Store
	SyncedC() <-chan struct{}
	// Save returns once the state is on disk.
	Save() error
}

// Config configures a Guard.
type Config struct {
	Node    string
	Replica Replica
	Host    Host // if nil, the guard only holds back Pods

	Originals inert.Store

	// Runs reports whether a container of the namespace runs on this node. It returns true if in doubt.
	Runs func(ctx context.Context, namespace string) bool
	// Wake makes the Pods of a namespace call Check again.
	Wake func(namespace string)
	// SubnetsTaken receives the names of the networks whose subnets Docker has given to other networks.
	SubnetsTaken func(networks []string)
	// Report sends the leader an addition to the status of a namespace's record.
	Report func(ctx context.Context, namespace string, status *dockerproject.Status) error

	Now    func() time.Time
	Logger *slog.Logger
}

// A Guard enforces the DockerProjects on one node.
type Guard struct {
	cfg     Config
	log     *slog.Logger
	created time.Time
	sweepC  notify.Signal // the engine's files may show work
	reportC notify.Signal
	jobsC   notify.Signal
	workers sync.WaitGroup

	mu sync.Mutex
	// starts and actions are counted before they read the record. Await therefore misses none that is
	// based on an earlier one.
	starts    map[string]int     // of skein's containers, by namespace
	actions   map[string]*action // on Docker's containers, by ID
	failures  map[string]failure // of the last action, by container ID
	unsent    map[string]*dockerproject.Status
	inspected map[string]target   // by UID
	networks  []composenet.Docker // that the engine must have

	jobs map[string][]dockerproject.Job // by namespace; nil before the first search
}

// New returns a Guard. Call Run to start it.
func New(cfg Config) *Guard {
	return &Guard{
		cfg: cfg, log: cfg.Logger.With("component", "dockerguard"), created: time.Now(), sweepC: notify.New(), reportC: notify.New(), jobsC: notify.New(),
		starts: map[string]int{}, actions: map[string]*action{}, failures: map[string]failure{},
		unsent: map[string]*dockerproject.Status{}, inspected: map[string]target{},
	}
}

// Check returns why no container of a namespace may start now, or nil.
func (g *Guard) Check(namespace string) error {
	p, err := object.DockerProjectOf(g.cfg.Replica.Store(), namespace)
	if p == nil {
		return err
	}
	if reason, hint := p.Refusal(); reason != "" {
		return fmt.Errorf("%s; %s", reason, hint)
	}
	if !g.guards(p) {
		return nil
	}

	if name := g.beingStopped(namespace); name != "" {
		return runsInDocker(name)
	}
	for _, c := range g.stored(p.EngineRoot)[p.Name] {
		if c.Running {
			g.sweepC.Notify()
			return runsInDocker(c.Name)
		}
		if c.Restart.Restarts() && g.expectsDaemon() {
			g.sweepC.Notify()
			return fmt.Errorf("the project's container %s would start with Docker; waiting for Docker for up to a minute, to disable it", c.Name)
		}
	}
	return nil
}

func runsInDocker(name string) error {
	return fmt.Errorf("the project's container %s runs in Docker; waiting until it has stopped", name)
}

// expectsDaemon reports whether the daemon may still be starting with the host.
func (g *Guard) expectsDaemon() bool {
	if time.Since(g.created) >= bootTimeout {
		return false
	}
	return g.cfg.Host.HasSocket() || g.cfg.Host.DaemonPID() != 0
}

// Begin is the last Check before a container starts. After a success, the caller must call done once the
// container runs or has failed to start.
func (g *Guard) Begin(namespace string) (done func(), _ error) {
	count := func(delta int) {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.starts[namespace] += delta
		if g.starts[namespace] == 0 {
			delete(g.starts, namespace)
		}
	}

	count(1)
	if err := g.Check(namespace); err != nil {
		count(-1)
		return nil, err
	}
	return func() { count(-1) }, nil
}

// guards reports whether this node must stop Docker's containers of a project. p may be nil.
func (g *Guard) guards(p *dockerproject.Project) bool {
	return g.cfg.Host != nil && p != nil && p.Node == g.cfg.Node && p.Phase.Owner() != dockerproject.OwnerDocker
}

// Await returns once the local state has a version, no work that contradicts the records of the namespaces
// is in progress, and a reboot would not bring back earlier records.
func (g *Guard) Await(ctx context.Context, version uint64, namespaces []string) error {
	for g.cfg.Replica.Store().Index() < version || slices.ContainsFunc(namespaces, g.hasStaleWork) {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(awaitInterval):
		}
	}

	if err := g.cfg.Replica.Save(); err != nil {
		return fmt.Errorf("save the local state: %w", err)
	}
	return nil
}

func (g *Guard) hasStaleWork(namespace string) bool {
	p, err := object.DockerProjectOf(g.cfg.Replica.Store(), namespace)
	if err != nil {
		return true
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	if p != nil && p.Phase.Owner() != dockerproject.OwnerSkein && g.starts[namespace] > 0 {
		return true
	}
	inNamespace := func(a *action) bool { return a.namespace == namespace }
	return !g.guards(p) && slices.ContainsFunc(slices.Collect(maps.Values(g.actions)), inNamespace)
}

// Run enforces the records until ctx is done.
func (g *Guard) Run(ctx context.Context) error {
	defer g.workers.Wait()
	rows := g.cfg.Replica.Store().Changed(state.Selector{Kind: cluster.KindDockerProject})
	defer rows.Close()

	// Without an engine, no change of a network concerns the guard.
	var networksChanged <-chan struct{}
	if g.cfg.Host != nil {
		networks := g.cfg.Replica.Store().Changed(state.Selector{Kind: object.KindProjectNetwork}, state.Selector{Kind: object.KindDockerNetwork})
		defer networks.Close()
		networksChanged = networks.C()
	}

	select {
	case <-g.cfg.Replica.SyncedC():
	case <-time.After(syncTimeout):
	case <-ctx.Done():
		return nil
	}
	g.workers.Go(func() { g.sendReports(ctx) })
	if g.cfg.Host != nil {
		g.workers.Go(func() { g.watchJobs(ctx) })
	}

	l := &loop{Guard: g, events: make(chan dockerengine.Event)}
	defer l.disconnect()
	l.readRecords()
	for {
		var timer <-chan time.Time
		if delay := l.sync(ctx); delay > 0 {
			timer = time.After(delay)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-rows.C():
			l.readRecords()
		case <-networksChanged:
			l.readNetworks()
		case event := <-l.events:
			l.handle(ctx, event)
		case <-l.stream.ended():
			l.lostStream()
		case <-g.sweepC:
			l.mustRead = true
		case <-timer:
			l.mustRead = l.stream != nil
		}
	}
}
