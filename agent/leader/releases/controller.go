// Package releases runs the releases and undos of Compose projects, and has snapshots taken before a
// release or a new revision can change data. All progress is in a release.History, so any leader can
// continue. See ../DESIGN.md.
//
// This package has the requests, and one loop for each History. The loop observes, calls the pure
// planners in plan, trial and undo, and carries out their decisions. To follow an apply, read submit.go,
// draft.go, loop.go, runner.go, package plan and act.go.
package releases

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/imageupdate"
	"github.com/skein-dev/skein/agent/leader/releases/monitor"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/snapshots"
	"github.com/skein-dev/skein/agent/leader/releases/undocheck"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Volumes takes snapshots and reverts to them. The caller must not hold the turn.
type Volumes interface {
	snapshots.Volumes
	undocheck.Volumes
}

// A Config holds the dependencies of a Controller.
type Config struct {
	Volumes     Volumes
	Directories *directories.Controller
	// Files returns the store of local files. If nil, releases that change such files are refused.
	Files func() write.Files
	// Objects returns the Store of this node's API.
	Objects func() *store.Store
	// ActAs returns the Actor for a user, or an error if the user's credential is no longer valid. If
	// nil, the cluster writes all objects.
	ActAs func(context.Context, *release.Submitter) (write.Actor, error)
	// Generation returns how often the cluster has been recovered from an older Raft log. If nil,
	// it never has.
	Generation func() uint64
	// UnknownVolumes lists the volumes on the nodes that the cluster does not know. It may be nil.
	UnknownVolumes func() []*skeinv1.UnknownVolume

	// Trials are refused unless these are set.
	Closures     func() Closures
	Inspector    func() Inspector
	TrialVolumes TrialVolumes
}

// A Controller maintains the Histories during one term.
type Controller struct {
	term   *controller.Term
	cfg    Config
	queue  *reconcile.Queue[state.Key] // Histories
	termID func() string               // see release.Trial

	live      *observe.Cluster
	histories *history.Catalog
	conflicts *history.Conflicts
	writer    *write.Client
	snapshots *snapshots.Controller
	updates   *imageupdate.Converter
	undos     *undocheck.Checker

	busy     map[state.Key]bool // Histories that wait for a snapshot; guarded by the cache's lock
	loops    sync.Map           // has the keys of the Histories whose loop is running
	monitors sync.Map           // likewise
	runners  sync.WaitGroup
}

// New returns a controller for one term.
func New(term *controller.Term, cfg Config) *Controller {
	c := &Controller{
		term: term, cfg: cfg, queue: controller.NewQueue(), termID: sync.OnceValue(func() string { return term.UID() }),
		busy: map[state.Key]bool{},
	}

	c.live = observe.New(term, cfg.Generation)
	c.histories = history.New(term, c.live)
	c.conflicts = history.NewConflicts(term, c.live)
	c.writer = write.New(term, c.live, c.histories, write.Config{Objects: cfg.Objects, Files: cfg.Files, ActAs: cfg.ActAs})
	c.snapshots = snapshots.New(term, c.live, c.histories, cfg.Volumes, cfg.Directories, c.queue.Add)
	c.updates = imageupdate.New(term, c.live, c.histories, c.writer)
	c.undos = undocheck.New(term, c.live, c.histories, c.writer, cfg.Volumes, cfg.Directories)
	return c
}

// Controller returns the controller for the leader to run.
func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "releases", Queue: c.queue, Keys: c.keys, Resync: time.Minute,
		Reconcile: func(ctx context.Context, key state.Key) error { return c.term.Step(ctx, key, c.sync) },
		Watches: cache.Watches{
			OnReset:  func() { clear(c.busy) },
			OnUpdate: c.enqueueBusy,
			OnRow: []cache.RowWatch{
				{Kind: object.KindDeployment, Put: c.putDeployment},
				{Kind: release.KindHistory, Put: c.putHistory},
			},
		},
	}
}

func (c *Controller) keys() (keys []state.Key) {
	for _, row := range c.term.Store.List(release.KindHistory, "", "") {
		keys = append(keys, row.Key)
	}
	return keys
}

func (c *Controller) putDeployment(key state.Key, row *state.Row) error {
	if row == nil {
		c.queue.Add(object.DeploymentHistoryKey(key.Namespace, key.Name))
	}
	return nil
}

func (c *Controller) putHistory(key state.Key, row *state.Row) error {
	delete(c.busy, key)
	if row != nil && slices.Contains(row.Index, release.IndexSnapshot) {
		c.busy[key] = true
	}
	c.queue.Add(key)
	return nil
}

func (c *Controller) enqueueBusy() {
	for key := range c.busy {
		c.queue.Add(key)
	}
}

// sync starts the loop of a History and manages its snapshots. It returns the delay until the next sync.
func (c *Controller) sync(ctx context.Context, key state.Key) (time.Duration, error) {
	h, err := c.histories.Read(key)
	if err != nil {
		return 0, err
	}
	if h.UID == "" || c.term.Cache.IsTerminating(key.Namespace) {
		c.snapshots.Forget(key)
		return 0, nil
	}

	c.snapshots.CancelObsolete(h)
	if c.hasWork(h) {
		c.ensureLoop(ctx, key)
	}
	if c.inspects() && monitor.IsDue(h.History, c.term.Now()) {
		c.ensureMonitor(ctx, key)
	}

	switch {
	case !h.IsProject() && !c.live.HasDeployment(h.History):
		return 0, c.remove(ctx, h)
	case h.Pending() != nil, h.PendingDirectories() != nil:
		return c.snapshots.Take(ctx, h)
	case h.Undo != nil, h.RunOf(h.Head()).Active(), h.Trial.Active():
		return 0, nil
	}

	if changed, err := c.snapshots.UpdateRetention(ctx, h); changed || err != nil {
		return 0, err
	}
	if h.IsProject() && h.LastRunOf(h.Head()) == nil {
		return c.histories.FollowHead(ctx, h)
	}
	return 0, nil
}

// remove deletes the History of a deleted Deployment, and its snapshots.
func (c *Controller) remove(ctx context.Context, h *history.Copy) error {
	ops := []*logv1.Op{object.RemoveAt(c.term.Store, h.Key(), object.Version(h.History), c.term.Now())}
	for _, row := range c.term.Store.List(release.KindContent, h.Namespace, release.ContentIndex(h.Name)) {
		ops = append(ops, object.Remove(row, c.term.Now()))
	}
	if _, err := c.term.Commit(ctx, ops); err != nil {
		return err
	}
	return c.snapshots.DeleteUnused(ctx, h.Namespace)
}
