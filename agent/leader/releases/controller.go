// Package releases runs the releases and undos of Compose projects, and has snapshots taken before a
// release or a new revision can change data. All progress is in a release.History, so any leader can
// continue. See ../DESIGN.md.
//
// To follow an apply, read submit.go, draft.go, runner.go, package plan and act.go. An undo starts in
// undorequest.go, reverts its data in undo.go, and becomes a run in undorun.go. A trial starts in
// trialrequest.go, and trial.go lists its phases.
package releases

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/leader/releases/retention"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/keylock"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// pollInterval is the delay between two syncs of a wait that may end without a change to the cache.
const pollInterval = 250 * time.Millisecond

// Volumes takes snapshots and reverts to them. The caller must not hold the turn.
type Volumes interface {
	SnapshotForRelease(ctx context.Context, req storage.ReleaseSnapshotRequest) ([]storage.ReleaseClaim, error)
	RetainReleaseSnapshots(ctx context.Context, namespace string, reasons map[string]storage.KeepReason) error
	RevertForUndo(ctx context.Context, req storage.UndoRevertRequest) (storage.UndoRevertPlan, error)
}

// A Config holds the dependencies of a Controller.
type Config struct {
	Volumes Volumes
	// Files returns the store of local files. If nil, releases that change such files are refused.
	Files func() Files
	// Objects returns the Store of this node's API. If nil, undos are refused.
	Objects func() *store.Store
	// ActAs returns the Actor for a user, or an error if the user's credential is no longer valid. If
	// nil, the cluster writes all objects.
	ActAs func(context.Context, *release.Submitter) (Actor, error)
	// Generation returns how often the cluster has been recovered from an older Raft log. If nil,
	// it never has.
	Generation func() uint64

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
	start  time.Time                   // of the term
	termID func() string               // see release.Trial

	busy   map[state.Key]bool  // Histories that wait for Pods or volumes; guarded by the cache's lock
	timers map[state.Key]timer // used only by the queue's goroutine
	// reasons has what the volumes last received, by namespace. Only the queue's goroutine uses it.
	reasons map[string]retention.Reasons

	projects keylock.Set // by namespace; held by a request, and by a runner during a step
	runners  sync.WaitGroup

	mu      sync.Mutex
	running map[string]bool // the runs and trials that have a runner
	holds   map[string]hold // by namespace
}

// A timer measures one wait on this leader's clock.
type timer struct {
	wait  string
	start time.Time
}

// New returns a controller for one term.
func New(term *controller.Term, cfg Config) *Controller {
	return &Controller{
		termID: sync.OnceValue(func() string { return term.UID() }),
		term:   term, cfg: cfg, queue: controller.NewQueue(), start: time.Now(), reasons: map[string]retention.Reasons{},
		busy: map[state.Key]bool{}, timers: map[state.Key]timer{}, holds: map[string]hold{}, running: map[string]bool{},
	}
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
	if row != nil && (slices.Contains(row.Index, release.IndexUndo) || slices.Contains(row.Index, release.IndexSnapshot)) {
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

// sync takes the next step of a History, and returns the delay until another is due.
func (c *Controller) sync(ctx context.Context, key state.Key) (time.Duration, error) {
	h, err := c.read(key)
	if err != nil {
		return 0, err
	}
	if h.UID == "" || c.term.Cache.IsTerminating(key.Namespace) {
		delete(c.timers, key)
		delete(c.reasons, key.Namespace)
		return 0, nil
	}

	if h.Run != nil {
		c.ensureRunner(ctx, h)
	}
	if h.Trial.Active() {
		c.ensureTrialRunner(ctx, h)
	}

	switch {
	case !h.IsProject() && !c.hasDeployment(h):
		return 0, c.remove(ctx, h)
	case h.Pending() != nil:
		return c.takeSnapshots(ctx, h)
	case h.Undo != nil:
		return c.advanceUndo(ctx, h)
	case h.RunOf(h.Head()).Active(), h.Trial.Active():
		return 0, nil
	}

	if changed, err := c.updateRetention(ctx, h); changed || err != nil {
		return 0, err
	}
	if h.IsProject() && h.RunOf(h.Head()) == nil {
		return c.followHead(ctx, h)
	}
	return 0, nil
}

// elapsed returns for how long a History has been in the named wait.
func (c *Controller) elapsed(h *history, wait string) time.Duration {
	key := h.key()
	if c.timers[key].wait != wait {
		c.timers[key] = timer{wait: wait, start: time.Now()}
	}
	return time.Since(c.timers[key].start)
}

func deploymentKey(namespace, name string) state.Key {
	return state.Key{Kind: object.KindDeployment, Namespace: namespace, Name: name}
}

func (c *Controller) hasDeployment(h *history) bool {
	row, ok := c.term.Store.Get(deploymentKey(h.Namespace, release.DeploymentOf(h.Name)))
	return ok && row.UID == string(h.DeploymentUID)
}

// remove deletes the History of a deleted Deployment, and its snapshots.
func (c *Controller) remove(ctx context.Context, h *history) error {
	ops := []*logv1.Op{object.RemoveAt(c.term.Store, h.key(), object.Version(h.History), c.term.Now())}
	for _, row := range c.term.Store.List(release.KindContent, h.Namespace, release.ContentIndex(h.Name)) {
		ops = append(ops, object.Remove(row, c.term.Now()))
	}
	if _, err := c.term.Commit(ctx, ops); err != nil {
		return err
	}
	return c.deleteUnusedSnapshots(ctx, h.Namespace)
}

// A history is a working copy of a History, and the Contents to commit with it.
type history struct {
	*release.History
	contents, parts []*release.Content
}

func (h *history) key() state.Key { return object.KeyOf(h.History) }

func (c *Controller) read(key state.Key) (*history, error) {
	h, err := object.ReadHistory(c.term.Store, key)
	return &history{History: h}, err
}

// put returns the operations that store a History within its limits.
func (c *Controller) put(h *history) ([]*logv1.Op, error) {
	var ops []*logv1.Op
	if h.UID == "" {
		namespace, ok := c.term.Store.Get(state.Key{Kind: object.KindNamespace, Name: h.Namespace})
		if !ok || c.term.Cache.IsTerminating(h.Namespace) {
			return nil, refuse("", "namespace %q is being deleted", h.Namespace)
		}
		ops = append(ops, object.Check(namespace.Key, namespace.Version))
		h.UID = types.UID(c.term.UID())
		h.CreationTimestamp = controller.Stamp(c.term.Now())
	}
	h.recordTrial()
	closure, err := c.closureOps(h)
	if err != nil {
		return nil, err
	}

	retention.Apply(h.History, object.SnapshotFinder(c.term.Store))

	contents, err := c.contentOps(h)
	if err != nil {
		return nil, err
	}

	op, err := object.Put(h.History, object.Version(h.History))
	return append(slices.Concat(ops, closure, contents), op), err
}

// commit stores Histories in one transaction. The working copies are stale afterwards.
func (c *Controller) commit(ctx context.Context, histories ...*history) error {
	var ops []*logv1.Op
	for _, h := range histories {
		if err := c.commitParts(ctx, h); err != nil {
			return err
		}

		more, err := c.put(h)
		if err != nil {
			return err
		}
		ops = append(ops, more...)
	}
	_, err := c.term.Commit(ctx, ops)
	return err
}

// update calls change with a working copy of a History, and again after a conflict.
func (c *Controller) update(ctx context.Context, key state.Key, change func(*history) error) error {
	unlock, err := c.projects.Lock(ctx, []string{key.Namespace})
	if err != nil {
		return err
	}
	defer unlock()

	return c.term.Step(ctx, key, func(context.Context, state.Key) (time.Duration, error) {
		h, err := c.read(key)
		if err != nil {
			return 0, err
		}
		return 0, change(h)
	})
}

// now returns the time with the precision of an object's creation time.
func (c *Controller) now() time.Time { return c.term.Now().UTC().Truncate(time.Second) }

func (c *Controller) generation() uint64 {
	if c.cfg.Generation == nil {
		return 0
	}
	return c.cfg.Generation()
}

var errOlderNode = refuse(`upgrade every node first; "skein get nodes -o wide" shows their versions`,
	"a node runs an older version that does not support releases")

// refuse returns the error for a request that cannot be carried out. hint may be empty.
func refuse(hint, format string, args ...any) error {
	return &store.Error{Reason: store.Refused, Hint: hint, Message: fmt.Sprintf(format, args...) + "; nothing was changed"}
}
