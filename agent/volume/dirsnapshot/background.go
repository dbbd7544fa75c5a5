package dirsnapshot

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// pollInterval is how often a store that is not empty checks its disk and its deadlines.
	pollInterval = 15 * time.Second
	// retryInterval follows a task that has failed.
	retryInterval = 5 * time.Minute
	// quietPeriod separates a request from the next collection, which would slow down the release.
	quietPeriod = 30 * time.Second
	// verifyInterval is how often all blocks are read.
	verifyInterval = 7 * 24 * time.Hour

	// A task sleeps for as long as it has worked, and half as long again, once it has worked for workSlice.
	workSlice = 20 * time.Millisecond
	maxSleep  = time.Second
)

// A task is background work. One runs at a time.
type task struct {
	name      string // identifies it for retries
	namespace string // is locked meanwhile, unless it is empty
	run       func(ctx context.Context, pace func()) error
	// outlastsRequests means that no request interrupts it. Frequent ones would keep it from ending.
	outlastsRequests bool
}

// A worker is the state of Run.
type worker struct {
	*Service
	retryAt map[string]time.Time // by the name of a task
}

// Run keeps the bases recent and the store small, until ctx is done.
func (s *Service) Run(ctx context.Context) error {
	defer s.closeSessions(func(*session) bool { return true })
	w := &worker{Service: s, retryAt: map[string]time.Time{}}
	w.removeOrphans()

	for ctx.Err() == nil {
		if w.work(ctx) {
			continue
		}

		var poll <-chan time.Time
		if !s.isEmpty() {
			poll = time.After(pollInterval)
		}
		select {
		case <-ctx.Done():
		case <-s.wake:
		case <-poll:
		}
	}
	return nil
}

func (s *Service) isEmpty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.records.read()
	return len(s.wanted)+len(s.sessions)+len(c.Trees)+len(c.Snapshots)+len(c.Reverts) == 0
}

// removeOrphans deletes the trees of a catalog that was lost. A tree is recorded before its directory exists.
func (w *worker) removeOrphans() {
	entries, _ := os.ReadDir(filepath.Join(w.cfg.Dir, treesDir)) // the store may not exist
	for _, e := range entries {
		orphan := filepath.Join(w.cfg.Dir, treesDir, "."+strings.TrimPrefix(e.Name(), "."))
		var err error
		w.records.whileUnchanged(func(c *catalog) {
			if c.Trees[e.Name()] == nil && !strings.HasPrefix(e.Name(), ".") {
				err = os.Rename(w.treeDir(e.Name()), orphan)
			}
		})
		if err := errors.Join(err, os.RemoveAll(orphan)); err != nil {
			w.cfg.Logger.Warn("cannot remove lost snapshots of a directory", "err", err)
		}
	}
}

// work runs the most urgent task, and reports whether there was one.
func (w *worker) work(ctx context.Context) bool {
	w.closeSessions(func(x *session) bool { return w.isOver(x.parked, sessionLifetime) })
	untilRequest, cancel := context.WithCancel(ctx)
	defer cancel()
	if !w.begin(cancel) {
		return false
	}

	t := w.next()
	if t == nil {
		return false
	}
	if !t.outlastsRequests {
		ctx = untilRequest
	}
	err := w.runTask(ctx, t)
	if err != nil && ctx.Err() == nil {
		w.cfg.Logger.Warn("cannot maintain the snapshots of directories", "task", t.name, "namespace", t.namespace, "err", err)
		w.retryAt[t.name] = w.cfg.Now().Add(retryInterval)
	}
	return true
}

// begin reports whether no request is running. The next one calls cancel.
func (w *worker) begin(cancel context.CancelFunc) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.yieldNow = cancel
	return len(w.requests) == 0
}

func (w *worker) runTask(ctx context.Context, t *task) error {
	if t.namespace != "" {
		unlock, err := w.namespaces.Lock(ctx, []string{t.namespace})
		if err != nil {
			return err
		}
		defer unlock()
		w.closeSession(t.namespace)
	}
	return t.run(ctx, newPacer(ctx))
}

// closeSessions closes the parked sessions that match. A session that is in use is not parked.
func (s *Service) closeSessions(match func(*session) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for namespace, x := range s.sessions {
		if match(x) {
			delete(s.sessions, namespace)
			x.close()
		}
	}
}

// next returns the most urgent task, or nil.
func (w *worker) next() *task {
	maps.DeleteFunc(w.retryAt, func(_ string, at time.Time) bool { return !w.cfg.Now().Before(at) })
	if err := w.expire(); err != nil {
		w.cfg.Logger.Warn("cannot delete expired snapshots of directories", "err", err)
	}

	c := w.records.read()
	urgent, deferrable := w.treeTasks(c)
	tasks := slices.Concat(w.evictionTasks(c), w.revertTasks(c), urgent, w.baseTasks(), deferrable)
	return find(tasks, func(t *task) bool { return w.retryAt[t.name].IsZero() })
}

func (w *worker) evictionTasks(c *catalog) []*task {
	isShort := func() bool {
		free, err := w.room(maxUsed)
		return err == nil && free < 0
	}
	if len(c.Trees) == 0 || !isShort() {
		return nil
	}

	const name = "free space"
	return []*task{{name: name, outlastsRequests: true, run: func(ctx context.Context, _ func()) error {
		err := w.yield(ctx, nil, isShort)
		if err == nil && isShort() { // the rest belongs to reverts
			w.retryAt[name] = w.cfg.Now().Add(retryInterval)
		}
		w.recheckBases()
		return err
	}}}
}

// recheckBases has the directories examined again whose bases have yielded.
func (w *worker) recheckBases() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for key, b := range w.wanted {
		if w.records.read().Trees[key] == nil && b.result.GetProblem() == "" {
			b.due = time.Time{}
		}
	}
}

// revertTasks completes the reverts that have changed files, and that the leader has forgotten. Their
// directories would otherwise be held forever.
func (w *worker) revertTasks(c *catalog) (tasks []*task) {
	for _, r := range c.Reverts {
		leaderIsActive := slices.ContainsFunc(c.Reverts, func(other *revert) bool { return other.Namespace == r.Namespace && !other.Unlisted })
		if !r.isWriting() || leaderIsActive || c.ended(r.Request) != nil {
			continue
		}

		tasks = append(tasks, &task{name: "revert " + r.Request, namespace: r.Namespace, run: func(ctx context.Context, _ func()) error {
			req := &skeinv1.DirectoryRevertRequest{}
			if err := proto.Unmarshal(r.Message, req); err != nil {
				return err
			}
			return w.revert(ctx, req)
		}})
	}
	return tasks
}

func (w *worker) baseTasks() []*task {
	key, b := w.nextBase()
	if b == nil {
		return nil
	}
	refresh := func(ctx context.Context, pace func()) error { return w.refresh(ctx, key, b, pace) }
	return []*task{{name: "refresh " + key, namespace: b.set.GetNamespace(), run: refresh}}
}

func (w *worker) treeTasks(c *catalog) (urgent, deferrable []*task) {
	w.mu.Lock()
	isQuiet := w.cfg.Now().Sub(w.lastCall).Abs() >= quietPeriod
	w.mu.Unlock()

	for _, key := range slices.Sorted(maps.Keys(c.Trees)) {
		t := c.Trees[key]
		newTask := func(action string, run func(context.Context, string, func()) error) *task {
			return &task{name: action + " " + key, namespace: t.Namespace, run: func(ctx context.Context, pace func()) error { return run(ctx, key, pace) }}
		}

		isUnwanted := w.isOver(t.Unlisted, keepUnwanted)
		switch {
		case t.Verified.IsZero():
			urgent = append(urgent, newTask("verify", w.verifyTree))
		case !isQuiet:
		case isUnwanted && (t.Base != nil || c.latestIndex(key) == nil):
			deferrable = append(deferrable, newTask("drop", w.dropTree))
		case t.Garbage:
			deferrable = append(deferrable, newTask("collect", w.collectTree))
		case w.isOver(t.Verified, verifyInterval):
			deferrable = append(deferrable, newTask("verify", w.verifyTree))
		}
	}
	return urgent, deferrable
}

func (w *worker) collectTree(ctx context.Context, key string, pace func()) error {
	return w.tidy(ctx, key, false, pace)
}

// dropTree removes the base of a tree, and the tree if it has no snapshots.
func (w *worker) dropTree(ctx context.Context, key string, pace func()) error {
	err := w.records.update(func(c *catalog) {
		if t := c.Trees[key]; t != nil {
			t.dropBase()
		}
	})
	if err != nil {
		return err
	}
	return w.collectTree(ctx, key, pace)
}

func (w *worker) verifyTree(ctx context.Context, key string, pace func()) error {
	store, err := w.openPacks(key)
	if err != nil {
		return err
	}
	defer store.Close()
	return w.verify(ctx, key, store, pace)
}

// newPacer returns a function that makes its callers leave most of the CPU and the disk to other programs.
func newPacer(ctx context.Context) func() {
	var mu sync.Mutex // all callers sleep together
	start := time.Now()
	return func() {
		mu.Lock()
		defer mu.Unlock()
		worked := time.Since(start)
		if worked < workSlice {
			return
		}

		select {
		case <-ctx.Done():
		case <-time.After(min(worked*3/2, maxSleep)):
		}
		start = time.Now()
	}
}
