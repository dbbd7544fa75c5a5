// Package routing keeps a node's HTTP router configured. It watches the Router, Sites and
// TLSCertificates in the node's local state, the Secrets that they reference, and the data plane's
// endpoints. It passes each change to the router process.
package routing

import (
	"context"
	"log/slog"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/routestats"
	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/router"
	"github.com/skein-dev/skein/runtime/router/process"
)

// Process runs the router. It is implemented by process.Supervisor.
type Process interface {
	SetListeners([]process.Listener)
	Apply(ctx context.Context, u *router.Update) error
	Flush(ctx context.Context) error
	Configuration(ctx context.Context) (*router.Update, error)
	Stats(ctx context.Context) (routestats.Stats, error)
	Status() process.Status
	Changed() <-chan struct{}
}

// Endpoints provides the backends of rules. It is implemented by dataplane.DataPlane.
type Endpoints interface {
	// Initialized returns a channel that is closed once the local state is recent enough to act on.
	Initialized() <-chan struct{}
	// CaughtUp reports whether Backends reflects all objects in the local state.
	CaughtUp() bool
	// Backends starts watching the backends in add and stops watching those in drop. It returns the
	// watched backends that are new or have changed since the previous call.
	Backends(add, drop []string) map[string]*router.Backend
	BackendsChanged() <-chan struct{}
	// BackendsVersion returns the log index of the last change to a Service or its endpoints.
	BackendsVersion() uint64
}

// Config configures a Routing. All fields are required.
type Config struct {
	Node      string
	Store     *state.Store // the node's local state
	Process   Process
	Endpoints Endpoints
	Network   Network
	// FollowSecrets passes the stream of Secrets to handle until ctx is done. It restarts the
	// stream if handle returns an error.
	FollowSecrets func(ctx context.Context, handle func(*skeinv1.RouterSecretsResponse) error)
	// SecretsFile is the file that stores the Secrets, encrypted with Key. Every write to the file
	// is wrapped in a call to Write.
	SecretsFile string
	Key         []byte
	Write       func(func() error) error
	Now         func() time.Time // wall clock for reported times
	Logger      *slog.Logger
}

// Routing configures the router of one node.
type Routing struct {
	cfg              Config
	log              *slog.Logger
	wake             notify.Signal
	unsaved          notify.Signal
	conditionChanged notify.Signal

	// These fields are accessed only by Run.
	wasBehind bool   // takeOver found the local state older than the router's
	changedAt uint64 // log index of the last change to the table's objects

	mu            sync.Mutex
	table         *table
	secretsAt     router.Version
	secretsSynced bool // a voter has sent the Secrets since the agent started
	// A pass is one run of the pass method. Each call to Sync increments requested. A successful
	// pass sets completed to the value that requested had when the pass started.
	requested, completed uint64
	passed               chan struct{}         // closed and replaced after each pass
	reported             bool                  // at least one pass has finished
	applied              uint64                // log index that the router has applied
	failed               bool                  // the last pass failed
	condition            *corev1.NodeCondition // nil without Sites
}

// New returns a Routing. Call Run to start it.
func New(cfg Config) *Routing {
	log := cfg.Logger.With("component", "routing")
	return &Routing{
		cfg: cfg, log: log, table: newTable(log), passed: make(chan struct{}),
		wake: notify.New(), unsaved: notify.New(), conditionChanged: notify.New(),
	}
}

const (
	// secretsTimeout is how long a starting agent waits for current Secrets before it uses the
	// saved ones. The previous agent's router keeps serving in the meantime.
	secretsTimeout = 3 * time.Second
	retryInterval  = time.Second
	// slowSync is how long Sync waits before it logs a warning.
	slowSync = 3 * time.Second
)

// Run configures the router until ctx is done. The router keeps serving after it returns.
func (r *Routing) Run(ctx context.Context) error {
	if err := r.load(); err != nil {
		r.log.Warn("failed to load the router's Secrets; waiting for a voter", "path", r.cfg.SecretsFile, "err", err)
	}
	saver := task{run: r.saveLoop}
	secrets := task{run: r.followSecrets}
	saver.start(ctx)
	defer saver.stop()
	defer secrets.stop()
	mirror := r.cfg.Store.Mirror(
		state.Selector{Kind: object.KindRouter}, state.Selector{Kind: object.KindSite}, state.Selector{Kind: object.KindTLSCertificate})
	defer mirror.Close()

	// Each of these channels is set to nil once it has fired.
	initialized := r.cfg.Endpoints.Initialized()
	secretsDue := time.After(secretsTimeout)
	for started := false; ; {
		processChanged := r.cfg.Process.Changed()
		networkChanged := r.cfg.Network.Changed()
		index := r.cfg.Store.Index() // read first, so that the update covers this index
		r.mu.Lock()
		removed, put := mirror.Update()
		r.table.apply(removed, put)
		active := len(r.table.sites) > 0
		synced := r.secretsSynced
		r.mu.Unlock()
		for _, row := range put {
			r.changedAt = max(r.changedAt, row.Version)
		}
		if len(removed) > 0 {
			r.changedAt = r.cfg.Store.Index()
		}
		if active {
			secrets.start(ctx)
		} else {
			secrets.stop()
		}
		var retry <-chan time.Time
		if started || initialized == nil && (!active || synced || secretsDue == nil) {
			started = started || r.takeOver(ctx, index)
			if !started || !r.pass(ctx, index) {
				retry = time.After(retryInterval)
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-initialized:
			initialized = nil
		case <-secretsDue:
			secretsDue = nil
		case <-mirror.C():
		case <-r.cfg.Endpoints.BackendsChanged():
		case <-r.wake:
		case <-processChanged:
		case <-networkChanged:
		case <-retry:
		}
	}
}

// takeOver reports whether this agent may replace the configuration of the router that the previous
// agent started. It returns false while the local state is older than that configuration, which
// happens if the agent crashed just before saving the local state. The table must hold the objects
// up to index.
func (r *Routing) takeOver(ctx context.Context, index uint64) bool {
	config, err := r.cfg.Process.Configuration(ctx)
	if err != nil {
		r.log.Warn("failed to read the running router's configuration", "err", err)
	}
	if config == nil {
		return true
	}
	behind := config.Version.StoreID == r.cfg.Store.StoreID() && config.Version.Index > index
	if behind && !r.wasBehind {
		r.log.Info("the router's configuration is newer than the local state; waiting for a voter", "index", config.Version.Index)
		r.wasBehind = true
	}
	if behind || r.wasBehind && !r.cfg.Endpoints.CaughtUp() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.secretsSynced { // the router has newer Secrets than the file if a save failed
		r.table.adopt(config)
	}
	return true
}

// pass sends all pending changes to the router, and reports whether the router applied them. The
// table must hold the objects up to index.
func (r *Routing) pass(ctx context.Context, index uint64) bool {
	r.mu.Lock()
	active := len(r.table.sites) > 0
	spec := r.table.spec
	requested := r.requested
	r.mu.Unlock()
	var plan Plan
	if active {
		plan = r.cfg.Network.Plan(spec)
		if plan.Pending {
			return true // the next pass follows as soon as there is a plan
		}
	}

	r.mu.Lock()
	if active {
		index = min(index, r.secretsIndex())
	} else {
		for name := range r.table.secrets {
			r.table.setSecret(name, nil)
		}
	}
	r.table.resolve(plan, r.cfg.Endpoints.Backends)
	update := r.table.take()
	if r.table.unsaved {
		r.unsaved.Notify()
	}
	r.mu.Unlock()

	var err error
	if update != nil {
		update.Version = r.version()
		err = r.cfg.Process.Apply(ctx, update)
	}
	if ctx.Err() != nil {
		return false
	}
	r.cfg.Process.SetListeners(plan.Listeners) // after the update, so that a new router has its routes
	status := r.cfg.Process.Status()

	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.applied = index
		r.completed = requested
	} else {
		if !r.failed {
			r.log.Warn("failed to configure the router", "err", err)
		}
		r.table.putBack(update)
	}
	r.failed = err != nil
	var condition *corev1.NodeCondition
	if active {
		condition = newCondition(plan, status, err)
	}
	r.setCondition(condition)
	close(r.passed)
	r.passed = make(chan struct{})
	return err == nil
}

// version returns the version of the oldest local state that yields the current configuration. The
// store's current index would be too high: it also advances when nothing changes, and those
// advances are not saved to disk.
func (r *Routing) version() router.Version {
	index := max(r.changedAt, r.cfg.Endpoints.BackendsVersion())
	return router.Version{StoreID: r.cfg.Store.StoreID(), Index: min(index, r.cfg.Store.Index())} // a new store may restart its indexes
}

// secretsIndex returns the log index up to which the Secrets are current. The caller holds mu.
func (r *Routing) secretsIndex() uint64 {
	if r.secretsAt.StoreID != r.cfg.Store.StoreID() {
		return 0
	}
	return r.secretsAt.Index
}

// Sync returns nil once all routers have applied the current backends, and therefore send no new
// requests to removed endpoints. It has no timeout: the node of a terminating Pod decides how long
// that Pod waits, and reports the nodes that were late.
func (r *Routing) Sync(ctx context.Context) error {
	warning := time.AfterFunc(slowSync, func() {
		r.log.Warn("the router is slow to apply endpoint changes", "waited", slowSync)
	})
	defer warning.Stop()

	r.mu.Lock()
	r.requested++
	mine := r.requested
	r.mu.Unlock()
	r.wake.Notify()

	if !r.await(ctx, func() bool { return r.completed >= mine }) {
		return context.Cause(ctx)
	}
	return r.cfg.Process.Flush(ctx)
}

// await waits until done returns true, checking after each pass with mu held. It returns false if
// ctx is done first.
func (r *Routing) await(ctx context.Context, done func() bool) bool {
	for {
		r.mu.Lock()
		ok := done()
		passed := r.passed
		r.mu.Unlock()
		if ok {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-passed:
		}
	}
}

// A task is a goroutine that can be started and stopped repeatedly.
type task struct {
	run    func(context.Context)
	cancel context.CancelFunc // nil unless it is running
	wg     sync.WaitGroup
}

func (t *task) start(ctx context.Context) {
	if t.cancel == nil {
		ctx, t.cancel = context.WithCancel(ctx)
		t.wg.Go(func() { t.run(ctx) })
	}
}

func (t *task) stop() {
	if t.cancel != nil {
		t.cancel()
		t.wg.Wait()
		t.cancel = nil
	}
}
