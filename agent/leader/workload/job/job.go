// Package job implements the Job controller. It creates a Job's Pods, counts their outcomes and
// decides when the Job has completed or failed. Package scheduling decides where Pods fit, and
// package disruption enforces disruption budgets.
package job

import (
	"context"
	"errors"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
)

// labelCounted marks a Pod whose outcome has been counted. The label is written in the same
// transaction as the count.
const labelCounted = "skein.dev/job-counted"

// labelPreempted is set instead of labelCounted on a Pod that was counted when it was preempted.
// Such a Pod may still be running, and keeps its slot until it is deleted.
const labelPreempted = "skein.dev/job-preempted"

// labelIgnored is set in addition to labelCounted on a Pod whose failure podFailurePolicy ignores.
const labelIgnored = "skein.dev/job-ignored"

// Controller reconciles the Pods of Jobs.
type Controller struct {
	*workload.Driver
	budgets *disruption.Controller

	// Guarded by the cache lock.
	jobs          map[string]*jobInfo   // by UID
	live          map[string]cache.Pods // uncounted Pods, by Job UID
	finishedFirst map[state.Key]bool    // uncounted Pods that finished before they were deleted
}

// jobInfo is the cached state of a Job.
type jobInfo struct {
	desired int // desired number of concurrent Pods
	images  []string
	stamps  map[string]stamp // timestamps from which durations are measured, by name
}

// A stamp pairs a timestamp stored in a Job with the same instant on the local monotonic clock.
type stamp struct{ written, at time.Time }

// New returns a Controller for the leader term t.
func New(t *controller.Term, budgets *disruption.Controller) *Controller {
	c := &Controller{budgets: budgets}
	c.Driver = workload.NewDriver(t, workload.DriverConfig{
		Kinds: []string{object.KindJob}, Budgets: budgets, Propose: c.propose, Recount: recount, Clear: c.clear, Forget: c.forget, Observe: c.observe,
	})
	return c
}

// Controller returns the definition that the leader uses to run this controller.
func (c *Controller) Controller() *controller.Controller {
	out := c.Driver.Controller("jobs")
	out.Reconcile = c.reconcile
	out.Watches.OnPod = c.podChanged
	return out
}

func (c *Controller) clear() {
	c.jobs = map[string]*jobInfo{}
	c.live = map[string]cache.Pods{}
	c.finishedFirst = map[state.Key]bool{}
}

func (c *Controller) forget(_ state.Key, uid string) {
	delete(c.jobs, uid)
	delete(c.live, uid)
}

// observe caches a Job and reports whether its desired number of Pods changed.
func (c *Controller) observe(_ state.Key, row *state.Row) (resized bool, err error) {
	j, err := object.Decode[batchv1.Job](row)
	if err != nil {
		return false, err
	}
	k := c.jobs[row.UID]
	if k == nil {
		k = &jobInfo{stamps: map[string]stamp{}}
		c.jobs[row.UID] = k
	}
	desired := desiredPods(j)
	k.images = nil
	if desired > 0 {
		k.images = imagesOf(j)
	}
	resized = k.desired != desired
	k.desired = desired
	return resized, nil
}

// desiredPods returns how many Pods a Job should run at once.
func desiredPods(j *batchv1.Job) int {
	if batch.FinishedCondition(j).Type != "" || j.Spec.Suspend != nil && *j.Spec.Suspend || j.Spec.Parallelism == nil {
		return 0
	}
	n := int(*j.Spec.Parallelism)
	if completions := j.Spec.Completions; completions != nil {
		n = min(n, int(*completions)-int(j.Status.Succeeded))
	}
	return max(0, n)
}

func imagesOf(j *batchv1.Job) (out []string) {
	spec := &j.Spec.Template.Spec
	for i := range spec.InitContainers {
		out = append(out, podspec.FamiliarImage(spec.InitContainers[i].Image))
	}
	for i := range spec.Containers {
		out = append(out, podspec.FamiliarImage(spec.Containers[i].Image))
	}
	return out
}

// podChanged enqueues a Pod's Job and tracks the Pods that have not been counted yet.
func (c *Controller) podChanged(old, cur *cache.Pod) {
	p := cur
	released := cur != nil && cur.Owner == "" && old != nil
	if p == nil || released {
		p = old
	}
	if p == nil || p.OwnerKind != object.KindJob {
		return
	}
	switch pods := c.live[p.Owner]; {
	case cur != nil && !released && cur.Labels[labelCounted] == "":
		if pods == nil {
			pods = cache.Pods{}
			c.live[p.Owner] = pods
		}

		pods[p.Key] = cur
		if cur.Deleting && old != nil && old.Finished() && !old.Deleting {
			c.finishedFirst[p.Key] = true
		}
	case pods != nil:
		delete(c.finishedFirst, p.Key)
		delete(pods, p.Key)
		if len(pods) == 0 {
			delete(c.live, p.Owner)
		}
	}
	c.PodChanged(old, cur)
}

// maxJobs is the maximum number of Jobs advanced in one transaction.
const maxJobs = 64

// reconcile advances the given Job and other queued Jobs by one step, in a single transaction.
func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	others := c.Queue.TakeOthers(key, maxJobs-1)
	requeueAfter, err := c.next(ctx, append([]state.Key{key}, others...))
	for _, other := range others {
		delay := requeueAfter[other]
		var jobErr error
		if err != nil { // retry individually, since one Job may have caused the error
			delay, jobErr = c.reconcileOne(ctx, other)
		}
		switch {
		case jobErr != nil && ctx.Err() == nil:
			c.Queue.Retry(other)
			c.Log.Warn("cannot reconcile job", "key", other.String(), "err", jobErr)
			continue
		case delay > 0:
			c.Queue.AddAfter(other, delay)
		}
		c.Queue.Forget(other)
	}
	delay := requeueAfter[key]
	if err != nil {
		if delay, err = c.reconcileOne(ctx, key); err != nil {
			return err
		}
	}
	if delay > 0 {
		return reconcile.After(delay)
	}
	return nil
}

// reconcileOne advances a single Job by one step, replanning on conflict.
func (c *Controller) reconcileOne(ctx context.Context, key state.Key) (requeueAfter time.Duration, err error) {
	for try := 0; ; try++ {
		all, err := c.next(ctx, []state.Key{key})
		if !controller.IsConflict(err) || try == 10 {
			return all[key], err
		}
		c.Cache.AwaitChange(ctx)
	}
}

// next commits the next step of several Jobs and returns the requeue delay for each.
func (c *Controller) next(ctx context.Context, keys []state.Key) (requeueAfter map[state.Key]time.Duration, err error) {
	release, err := c.TakeTurn(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	requeueAfter = map[state.Key]time.Duration{}
	all := workload.Proposal{}
	for _, key := range keys {
		if controller.Full(all.Ops) {
			requeueAfter[key] = time.Nanosecond
			continue
		}
		out, jobErr := c.Plan(key, nil, c.Now())
		if jobErr != nil {
			err = errors.Join(err, jobErr)
			continue
		}
		if out == nil {
			continue
		}
		c.reserve(out)
		requeueAfter[key] = out.RequeueAfter
		all.Ops = append(all.Ops, out.Ops...)
		all.Events = append(all.Events, out.Events...)
		all.Scheduled = append(all.Scheduled, out.Scheduled...)
	}
	c.release(&all)
	if err != nil {
		return nil, err
	}
	if _, err := c.Commit(ctx, all.Ops); err != nil {
		return nil, err
	}
	c.Events.Add(all.Events...)
	return requeueAfter, nil
}

// reserve adds a proposal's new Pods to the scheduling view, so that the next proposal in the same
// transaction accounts for them.
func (c *Controller) reserve(out *workload.Proposal) {
	c.Cache.Lock()
	defer c.Cache.Unlock()
	for _, p := range out.Scheduled {
		c.Cache.View.PutPod(p)
	}
}

// release undoes reserve. The Pods do not exist until the transaction is committed.
func (c *Controller) release(out *workload.Proposal) {
	c.Cache.Lock()
	defer c.Cache.Unlock()
	for _, p := range out.Scheduled {
		c.Cache.View.RemovePod(p.Key)
	}
}

func recount(obj object.Object, count workload.PodCounter) {
	if w, ok := obj.(*batchv1.Job); ok {
		active, ready, _ := count(0)
		w.Status.Active = active
		w.Status.Ready = &ready
	}
}
