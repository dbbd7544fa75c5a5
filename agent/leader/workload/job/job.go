// Package job owns the Pods of Jobs: it makes them, counts how they end, and decides when a Job
// is complete or has failed. Where Pods fit it leaves to package place, what budgets allow to
// package disruption.
package job

import (
	"context"
	"errors"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/consensus/state"
)

// labelCounted is on a Pod whose end its Job has counted. It is written together with the count.
const labelCounted = "skein.dev/job-counted"

// labelPreempted is in its place on a Pod that was counted when it was preempted. That one may still
// run, and keeps its place until it is gone.
const labelPreempted = "skein.dev/job-preempted"

// labelIgnored is beside labelCounted on a Pod whose failure podFailurePolicy ignores.
const labelIgnored = "skein.dev/job-ignored"

// Controller makes the Pods of Jobs what they should be.
type Controller struct {
	*workload.Driver
	budgets *disruption.Controller

	// With the cache's lock held.
	jobs map[string]*known     // by uid
	live map[string]cache.Pods // by the Job's uid: those whose end is not counted
	late map[state.Key]bool    // those of them that had ended when they were deleted
}

// known is what is kept of a Job.
type known struct {
	wants  int // Pods at once
	images []string
	stamps map[string]stamp // what durations start from
}

// A stamp is a time in a Job, and when that was by the clock that durations are measured with.
type stamp struct{ written, at time.Time }

// New returns the controller of a term.
func New(t *controller.Term, budgets *disruption.Controller, orphans *reconcile.Queue[state.Key]) *Controller {
	c := &Controller{budgets: budgets}
	c.Driver = workload.NewDriver(t, workload.DriverConfig{
		Kinds: []string{object.KindJob}, Budgets: budgets, Orphans: orphans, Propose: c.propose, Clear: c.clear, Forget: c.forget, Heard: c.heard,
	})
	return c
}

// Controller tells how it is run.
func (c *Controller) Controller() *controller.Controller {
	out := c.Driver.Controller("jobs")
	out.Reconcile, out.Watches.OnPod = c.reconcile, c.podChanged
	return out
}

func (c *Controller) clear() {
	c.jobs, c.live, c.late = map[string]*known{}, map[string]cache.Pods{}, map[state.Key]bool{}
}

func (c *Controller) forget(_ state.Key, uid string) {
	delete(c.jobs, uid)
	delete(c.live, uid)
}

// heard takes note of a Job, and tells whether it wants another number of Pods.
func (c *Controller) heard(_ state.Key, row *state.Row) (resized bool, err error) {
	j, err := object.Decode[batchv1.Job](row)
	if err != nil {
		return false, err
	}
	k := c.jobs[row.UID]
	if k == nil {
		k = &known{stamps: map[string]stamp{}}
		c.jobs[row.UID] = k
	}
	wants := wanted(j)
	if k.images = nil; wants > 0 {
		k.images = imagesOf(j)
	}
	resized, k.wants = k.wants != wants, wants
	return resized, nil
}

// wanted is how many Pods a Job is to have at once.
func wanted(j *batchv1.Job) int {
	if batch.Ended(j).Type != "" || j.Spec.Suspend != nil && *j.Spec.Suspend || j.Spec.Parallelism == nil {
		return 0
	}
	n := int(*j.Spec.Parallelism)
	if all := j.Spec.Completions; all != nil {
		n = min(n, int(*all)-int(j.Status.Succeeded))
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

// podChanged has the Job of a Pod looked at, and keeps those at hand whose end is to be counted.
func (c *Controller) podChanged(old, now *cache.Pod) {
	p := now
	released := now != nil && now.Owner == "" && old != nil
	if p == nil || released {
		p = old
	}
	if p == nil || p.OwnerKind != object.KindJob {
		return
	}
	switch in := c.live[p.Owner]; {
	case now != nil && !released && now.Labels[labelCounted] == "":
		if in == nil {
			in = cache.Pods{}
			c.live[p.Owner] = in
		}
		if in[p.Key] = now; now.Deleting && old != nil && old.Finished() && !old.Deleting {
			c.late[p.Key] = true
		}
	case in != nil:
		delete(c.late, p.Key)
		if delete(in, p.Key); len(in) == 0 {
			delete(c.live, p.Owner)
		}
	}
	c.PodChanged(old, now)
}

// maxJobs is how many Jobs one transaction brings a step further.
const maxJobs = 64

// reconcile brings Jobs a step further: the one named, and others that wait, in one transaction.
func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	others := c.Queue.Take(maxJobs - 1)
	again, err := c.next(ctx, append([]state.Key{key}, others...))
	for _, other := range others {
		in, problem := again[other], error(nil)
		if err != nil { // each by itself: one may be at fault
			in, problem = c.alone(ctx, other)
		}
		switch {
		case problem != nil && ctx.Err() == nil:
			c.Queue.Retry(other)
			c.Log.Warn("cannot bring a job further", "key", other.String(), "err", problem)
			continue
		case in > 0:
			c.Queue.AddAfter(other, in)
		}
		c.Queue.Forget(other)
	}
	in := again[key]
	if err != nil {
		if in, err = c.alone(ctx, key); err != nil {
			return err
		}
	}
	if in > 0 {
		return reconcile.After(in)
	}
	return nil
}

// alone brings one Job a step further, and plans it anew where another write came before it.
func (c *Controller) alone(ctx context.Context, key state.Key) (again time.Duration, err error) {
	for try := 0; ; try++ {
		all, err := c.next(ctx, []state.Key{key})
		if !controller.IsConflict(err) || try == 10 {
			return all[key], err
		}
		c.Cache.AwaitChange(ctx)
	}
}

// next writes the next step of some Jobs, and says when to look at each again if nothing changes
// meanwhile.
func (c *Controller) next(ctx context.Context, keys []state.Key) (again map[state.Key]time.Duration, err error) {
	release, err := c.TakeTurn(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	again = map[state.Key]time.Duration{}
	all := workload.Proposal{}
	for _, key := range keys {
		if controller.Full(all.Ops) {
			again[key] = time.Nanosecond
			continue
		}
		out, problem := c.Plan(key, nil, c.Now())
		if problem != nil {
			err = errors.Join(err, problem)
			continue
		}
		if out == nil {
			continue
		}
		c.reserve(out)
		again[key] = out.Again
		all.Ops, all.Events, all.Made = append(all.Ops, out.Ops...), append(all.Events, out.Events...), append(all.Made, out.Made...)
	}
	c.release(&all)
	if err != nil {
		return nil, err
	}
	if _, err := c.Commit(ctx, all.Ops); err != nil {
		return nil, err
	}
	c.Events.Add(all.Events...)
	return again, nil
}

// reserve has the Pods that a proposal makes take their room, for the next one to be planned.
func (c *Controller) reserve(out *workload.Proposal) {
	c.Cache.Lock()
	defer c.Cache.Unlock()
	for _, p := range out.Made {
		c.Cache.View.PutPod(p)
	}
}

// release takes that back: until the log says so nothing has happened.
func (c *Controller) release(out *workload.Proposal) {
	c.Cache.Lock()
	defer c.Cache.Unlock()
	for _, p := range out.Made {
		c.Cache.View.RemovePod(p.Key)
	}
}
