// Package cronjob starts the Jobs of CronJobs and maintains their history. Package job manages a
// Job's Pods, and package schedule interprets schedules.
package cronjob

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// maxSleep is the longest time between two checks of the wall clock, which may jump.
	maxSleep = 5 * time.Second
	// maxCronJobs limits the CronJobs handled in one transaction. They are batched because many are
	// due in the same minute.
	maxCronJobs = 64
)

// Controller starts the Jobs of CronJobs when they are due.
type Controller struct {
	*controller.Term
	queue *reconcile.Queue[state.Key]

	// Guarded by the cache's lock.
	due    map[state.Key]time.Time          // next wall time at which each CronJob is due; zero for never
	jobs   map[state.Key]map[state.Key]bool // Jobs by CronJob, and whether they have finished
	owners map[state.Key]state.Key          // CronJob of each Job
	opened map[state.Key]time.Time          // wall time at which the project of each CronJob last opened after a trial

	start, startWall time.Time     // the same instant on the monotonic and the wall clock
	ahead            time.Duration // how far the wall clock has gained on the monotonic clock, at most, since it last went back
}

func New(t *controller.Term) *Controller {
	c := &Controller{Term: t, queue: controller.NewQueue(), start: time.Now(), startWall: t.Now().Round(0)}
	c.clear()
	return c
}

func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "cronjobs", Queue: c.queue, Reconcile: c.reconcile, Keys: c.keys, Resync: controller.ResyncEvery,
		Watches: cache.Watches{OnReset: c.clear, OnRow: []cache.RowWatch{
			{Kind: object.KindCronJob, Put: c.put}, {Kind: object.KindJob, Put: c.jobChanged}, {Kind: release.KindClosure, Put: c.closureChanged},
		}},
	}
}

func (c *Controller) clear() {
	c.due = map[state.Key]time.Time{}
	c.jobs = map[state.Key]map[state.Key]bool{}
	c.opened = map[state.Key]time.Time{}
	c.owners = map[state.Key]state.Key{}
}

func (c *Controller) put(key state.Key, row *state.Row) error {
	if row == nil {
		delete(c.due, key)
		delete(c.opened, key)
		return nil
	}
	if _, known := c.due[key]; !known {
		c.due[key] = time.Time{}
	}
	c.queue.Add(key)
	return nil
}

// closureChanged enqueues the CronJobs of a project that opens, so that they catch up.
func (c *Controller) closureChanged(closure state.Key, row *state.Row) error {
	for key := range c.due {
		if row == nil && key.Namespace == closure.Namespace {
			c.opened[key] = c.Now()
			c.queue.Add(key)
		}
	}
	return nil
}

// jobChanged enqueues a CronJob when one of its Jobs is created, finishes or is deleted.
func (c *Controller) jobChanged(key state.Key, row *state.Row) error {
	cron := c.owners[key]
	if row == nil {
		delete(c.owners, key)
		if cron.Name != "" {
			delete(c.jobs[cron], key)
			if len(c.jobs[cron]) == 0 {
				delete(c.jobs, cron)
			}
			c.queue.Add(cron)
		}
		return nil
	}
	j, err := object.Decode[batchv1.Job](row)
	if err != nil {
		return err
	}
	owner := cronJobName(j)
	if owner == "" {
		return nil
	}
	cron = state.Key{Kind: object.KindCronJob, Namespace: key.Namespace, Name: owner}
	if c.jobs[cron] == nil {
		c.jobs[cron] = map[state.Key]bool{}
	}
	finished := batch.FinishedCondition(j).Type != ""
	if wasFinished, known := c.jobs[cron][key]; !known || wasFinished != finished || len(j.OwnerReferences) == 0 { // an unowned Job may have reused a name
		c.queue.Add(cron)
	}
	c.jobs[cron][key] = finished
	c.owners[key] = cron
	return nil
}

// cronJobName returns the name of the CronJob that owns a Job. For a Job that a user created
// manually from a CronJob, it returns that CronJob's name.
func cronJobName(j *batchv1.Job) string {
	if ref := metav1.GetControllerOfNoCopy(j); ref != nil {
		if object.BuiltinController(j) != nil && ref.Kind == object.KindCronJob {
			return ref.Name
		}
		return ""
	}
	if j.Annotations[batch.AnnotationInstantiate] == "" {
		return ""
	}
	return j.Annotations[batch.AnnotationCronJob]
}

func (c *Controller) keys() []state.Key {
	c.Cache.Lock()
	defer c.Cache.Unlock()
	return append(slices.SortedFunc(maps.Keys(c.due), state.Key.Compare), controller.Everything)
}

// reconcile syncs the given CronJob and other queued ones in a single transaction. The key
// Everything triggers a clock check.
func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	if key == controller.Everything {
		return reconcile.After(c.enqueueDue())
	}
	keys := []state.Key{key}
	for _, other := range c.queue.TakeOthers(key, maxCronJobs-1) {
		if other == controller.Everything {
			defer c.queue.Add(other)
			continue
		}
		keys = append(keys, other)
	}
	err := c.sync(ctx, keys)
	if err == nil {
		return nil
	}
	if len(keys) == 1 && !controller.IsConflict(err) {
		return err
	}
	var first error
	for i, k := range keys { // retry individually: one CronJob may be invalid or may have changed
		err := c.syncOne(ctx, k)
		switch {
		case i == 0:
			first = err
		case err != nil && ctx.Err() == nil:
			c.queue.Retry(k)
			c.Log.Warn("cannot sync cronjob", "key", k.String(), "err", err)
		}
	}
	return first
}

// syncOne syncs a single CronJob, retrying on conflicts.
func (c *Controller) syncOne(ctx context.Context, key state.Key) error {
	return c.Step(ctx, key, func(ctx context.Context, key state.Key) (time.Duration, error) {
		return 0, c.sync(ctx, []state.Key{key})
	})
}

// enqueueDue enqueues the CronJobs that are due, and returns the time until the next check.
func (c *Controller) enqueueDue() time.Duration {
	c.Cache.Lock()
	defer c.Cache.Unlock()
	now := c.readClock()
	sleep := maxSleep
	for key, at := range c.due {
		switch left := at.Sub(now); {
		case at.IsZero():
		case left <= 0:
			c.due[key] = time.Time{} // until the CronJob is planned again
			c.queue.Add(key)
		default:
			sleep = min(sleep, left)
		}
	}
	return sleep
}

// readClock returns the wall time. If the clock has gone back, it enqueues all CronJobs, because
// their due times are based on the old time. The caller holds the cache's lock.
func (c *Controller) readClock() time.Time {
	now := c.Now().Round(0)
	ahead := now.Sub(c.startWall) - time.Since(c.start)
	c.ahead = max(c.ahead, ahead)
	if c.ahead-ahead >= minReportedSkew {
		c.ahead = ahead
		for key := range c.due {
			c.queue.Add(key)
		}
	}
	return now
}

// sync plans and commits the next step of the given CronJobs.
func (c *Controller) sync(ctx context.Context, keys []state.Key) error {
	release, err := c.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	var ops []*logv1.Op
	var events []controller.Event
	due := make(map[state.Key]time.Time, len(keys))
	for _, key := range keys {
		p, planErr := c.plan(key, ops)
		if planErr != nil {
			err = errors.Join(err, planErr)
			continue
		}
		if p == nil {
			continue
		}
		ops = append(ops, p.ops...)
		events = append(events, p.events...)
		due[key] = p.due
	}
	if err != nil {
		return err
	}
	guards, err := store.CheckCounts(c.Store, ops)
	if err != nil {
		return err // another write used up the quota after planning
	}
	if _, err := c.Commit(ctx, append(ops, guards...)); err != nil {
		return err
	}
	c.Events.Add(events...)
	c.Cache.Lock()
	defer c.Cache.Unlock()
	now := c.Now()
	for key, at := range due {
		if _, ok := c.due[key]; !ok {
			continue
		}

		c.due[key] = at
		if !at.IsZero() && at.Sub(now) < maxSleep {
			c.queue.AddAfter(controller.Everything, max(0, at.Sub(now)))
		}
	}
	return nil
}

// plan reads a CronJob and its Jobs and plans its next step. It returns nil if the CronJob or its
// namespace is deleted.
func (c *Controller) plan(key state.Key, others []*logv1.Op) (*plan, error) {
	if c.Cache.IsTerminating(key.Namespace) {
		return nil, nil
	}
	p, err := c.load(key, others)
	if p == nil || err != nil {
		return nil, err
	}
	admission := c.NewAdmission(c.queue, key, controller.AboutObject(p.cron))
	defer admission.End()
	p.refusal = admission.LastRefusal()
	p.admit = func(j *batchv1.Job) *batchv1.Job {
		admitted, _ := admission.Object(j, "cronjob-controller").(*batchv1.Job)
		return admitted
	}
	if err := p.decide(); !errors.Is(err, errNotAdmitted) {
		return p, err
	}
	// Plan again without the run, so that the run stays due and replaces no Job yet.
	if p, err = c.load(key, others); p == nil || err != nil {
		return nil, err
	}
	p.onHold = true
	return p, p.decide()
}

// load returns an empty plan for a CronJob, or nil if the CronJob is deleted.
func (c *Controller) load(key state.Key, others []*logv1.Op) (*plan, error) {
	row, ok := c.Store.Get(key)
	if !ok {
		return nil, nil
	}
	cron, err := object.Decode[batchv1.CronJob](row)
	if err != nil || cron.DeletionTimestamp != nil {
		return nil, err
	}
	p := &plan{cron: cron, version: row.Version, uid: c.UID, env: c, others: others, leaderAge: time.Since(c.start)}
	p.onHold = projectop.Enclosing(c.Store, cron) != nil
	c.Cache.Lock()
	p.now = c.readClock()
	p.opened = c.opened[key]
	names := slices.SortedFunc(maps.Keys(c.jobs[key]), state.Key.Compare)
	c.Cache.Unlock()
	for _, name := range names {
		row, ok := c.Store.Get(name)
		if !ok {
			continue
		}
		j, err := object.Decode[batchv1.Job](row)
		if err != nil {
			return nil, err
		}
		if ref := metav1.GetControllerOfNoCopy(j); ref == nil || ref.UID == cron.UID {
			p.jobs = append(p.jobs, &run{job: j, version: row.Version, finished: batch.FinishedCondition(j).Type != "", manual: j.Annotations[batch.AnnotationInstantiate] != ""})
		}
	}
	return p, nil
}
