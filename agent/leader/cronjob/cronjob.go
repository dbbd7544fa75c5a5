// Package cronjob owns when the Jobs of CronJobs start, and what is kept of them. The Pods of a Job
// it leaves to package job, what a schedule means to package schedule.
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
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// longestSleep is the most that passes between two looks at the wall clock, which may jump.
	longestSleep = 5 * time.Second
	// maxCronJobs is how many CronJobs one transaction brings a step further: many are due on the
	// same minute.
	maxCronJobs = 64
)

// Controller starts the Jobs of CronJobs when they are due.
type Controller struct {
	*controller.Term
	queue *reconcile.Queue[state.Key]

	// With the cache's lock held.
	due  map[state.Key]time.Time          // of each CronJob, by the wall clock; zero: never
	jobs map[state.Key]map[state.Key]bool // by the CronJob that they are of, and whether they have ended
	of   map[state.Key]state.Key          // the CronJob of a Job

	began, beganWall time.Time     // one moment, by the clock that measures durations and by the wall clock
	ahead            time.Duration // the most that the latter has gained on the former, since it last went back
}

func New(t *controller.Term) *Controller {
	c := &Controller{Term: t, queue: controller.NewQueue(), began: time.Now(), beganWall: t.Now().Round(0)}
	c.clear()
	return c
}

func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "cronjobs", Queue: c.queue, Reconcile: c.reconcile, Keys: c.keys, Resync: controller.ResyncEvery,
		Watches: cache.Watches{OnReset: c.clear, OnRow: []cache.RowWatch{{Kind: object.KindCronJob, Put: c.put}, {Kind: object.KindJob, Put: c.jobChanged}}},
	}
}

func (c *Controller) clear() {
	c.due, c.jobs, c.of = map[state.Key]time.Time{}, map[state.Key]map[state.Key]bool{}, map[state.Key]state.Key{}
}

func (c *Controller) put(key state.Key, row *state.Row) error {
	if row == nil {
		delete(c.due, key)
		return nil
	}
	if _, known := c.due[key]; !known {
		c.due[key] = time.Time{}
	}
	c.queue.Add(key)
	return nil
}

// jobChanged has a CronJob looked at when one of its Jobs has come, ended or gone.
func (c *Controller) jobChanged(key state.Key, row *state.Row) error {
	cron := c.of[key]
	if row == nil {
		if delete(c.of, key); cron.Name != "" {
			if delete(c.jobs[cron], key); len(c.jobs[cron]) == 0 {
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
	owner := ownerOf(j)
	if owner == "" {
		return nil
	}
	cron = state.Key{Kind: object.KindCronJob, Namespace: key.Namespace, Name: owner}
	if c.jobs[cron] == nil {
		c.jobs[cron] = map[state.Key]bool{}
	}
	ended := batch.Ended(j).Type != ""
	if was, known := c.jobs[cron][key]; !known || was != ended || len(j.OwnerReferences) == 0 { // the last may have taken another's name
		c.queue.Add(cron)
	}
	c.jobs[cron][key], c.of[key] = ended, cron
	return nil
}

// ownerOf names the CronJob that a Job is of, or that a person made it from.
func ownerOf(j *batchv1.Job) string {
	if ref := metav1.GetControllerOfNoCopy(j); ref != nil {
		if ref.Kind == object.KindCronJob {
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

// reconcile brings CronJobs a step further: the one named, and others that wait, in one transaction.
// The key of everything stands for a look at the clock.
func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	if key == controller.Everything {
		return reconcile.After(c.look())
	}
	keys := []state.Key{key}
	for _, other := range c.queue.Take(maxCronJobs - 1) {
		if other == controller.Everything {
			defer c.queue.Add(other)
			continue
		}
		keys = append(keys, other)
	}
	err := c.next(ctx, keys)
	if err == nil {
		return nil
	}
	if len(keys) == 1 && !controller.IsConflict(err) {
		return err
	}
	var first error
	for i, one := range keys { // each by itself: one may be at fault, or have changed
		err := c.alone(ctx, one)
		switch {
		case i == 0:
			first = err
		case err != nil && ctx.Err() == nil:
			c.queue.Retry(one)
			c.Log.Warn("cannot bring a cronjob further", "key", one.String(), "err", err)
		}
	}
	return first
}

// alone brings one CronJob a step further, and plans it anew where another write came before it.
func (c *Controller) alone(ctx context.Context, key state.Key) error {
	return c.Step(ctx, key, func(ctx context.Context, key state.Key) (time.Duration, error) {
		return 0, c.next(ctx, []state.Key{key})
	})
}

// look adds the CronJobs that are due, and returns how long there is nothing to do.
func (c *Controller) look() time.Duration {
	c.Cache.Lock()
	defer c.Cache.Unlock()
	now, sleep := c.readClock(), longestSleep
	for key, at := range c.due {
		switch left := at.Sub(now); {
		case at.IsZero():
		case left <= 0:
			c.due[key] = time.Time{} // until it was planned
			c.queue.Add(key)
		default:
			sleep = min(sleep, left)
		}
	}
	return sleep
}

// readClock reads the wall clock, and adds all CronJobs if it has gone back: what they wait for was
// reckoned by what it said before. The cache is locked.
func (c *Controller) readClock() time.Time {
	now := c.Now().Round(0)
	ahead := now.Sub(c.beganWall) - time.Since(c.began)
	if c.ahead = max(c.ahead, ahead); c.ahead-ahead >= tellSkew {
		c.ahead = ahead
		for key := range c.due {
			c.queue.Add(key)
		}
	}
	return now
}

// next writes the next step of some CronJobs.
func (c *Controller) next(ctx context.Context, keys []state.Key) error {
	release, err := c.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	var ops []*logv1.Op
	var events []controller.Event
	due := make(map[state.Key]time.Time, len(keys))
	for _, key := range keys {
		p, problem := c.plan(key, ops)
		if problem != nil {
			err = errors.Join(err, problem)
			continue
		}
		if p == nil {
			continue
		}
		ops, events, due[key] = append(ops, p.ops...), append(events, p.events...), p.due
	}
	if err != nil {
		return err
	}
	guards, err := store.CheckCounts(c.Store, ops)
	if err != nil {
		return err // somebody has taken the room since it was planned
	}
	if _, err := c.Commit(ctx, append(ops, guards...)); err != nil {
		return err
	}
	c.Events.Add(events...)
	c.Cache.Lock()
	defer c.Cache.Unlock()
	now := c.Now()
	for key, at := range due {
		if _, there := c.due[key]; !there {
			continue
		}
		if c.due[key] = at; !at.IsZero() && at.Sub(now) < longestSleep {
			c.queue.AddAfter(controller.Everything, max(0, at.Sub(now)))
		}
	}
	return nil
}

// plan reads a CronJob with its Jobs and plans its next step, nil if it is gone.
func (c *Controller) plan(key state.Key, others []*logv1.Op) (*plan, error) {
	row, there := c.Store.Get(key)
	if !there {
		return nil, nil
	}
	cron, err := object.Decode[batchv1.CronJob](row)
	if err != nil || cron.DeletionTimestamp != nil {
		return nil, err
	}
	p := &plan{cron: cron, version: row.Version, uid: c.UID, facts: c, others: others, leadsFor: time.Since(c.began)}
	c.Cache.Lock()
	p.now = c.readClock()
	names := slices.SortedFunc(maps.Keys(c.jobs[key]), state.Key.Compare)
	c.Cache.Unlock()
	for _, name := range names {
		row, there := c.Store.Get(name)
		if !there {
			continue
		}
		j, err := object.Decode[batchv1.Job](row)
		if err != nil {
			return nil, err
		}
		if ref := metav1.GetControllerOfNoCopy(j); ref == nil || ref.UID == cron.UID {
			p.jobs = append(p.jobs, &run{job: j, version: row.Version, ended: batch.Ended(j).Type != "", byHand: j.Annotations[batch.AnnotationInstantiate] != ""})
		}
	}
	return p, p.decide()
}
