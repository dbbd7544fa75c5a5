package job

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// lookForRoom is how often a Pod that fits nowhere else is looked at again.
const lookForRoom = 2 * time.Second

// keepIgnored is how many Pods with an ignored failure are kept for their logs. No backoff limit
// bounds their number.
const keepIgnored = 10

// An update is the work on one proposal. The cache is locked meanwhile.
type update struct {
	*Controller
	plan
	row   *state.Row
	gone  map[state.Key]bool
	known *known
	out   workload.Proposal
}

// write plans, and proposes the changes.
func (u *update) write() error {
	u.since = u.elapsed
	if err := u.load(); err != nil {
		return err
	}
	u.make()
	if u.expired {
		return u.remove()
	}
	if most := u.PodsAtOnce(u.row); len(u.create) > most || len(u.stop) > most {
		u.lookAgain(0)
		u.create, u.stop = u.create[:min(len(u.create), most)], u.stop[:min(len(u.stop), most)]
	}
	if err := u.stopPods(); err != nil {
		return err
	}
	if err := u.createPods(); err != nil {
		return err
	}
	if err := u.markCounted(); err != nil {
		return err
	}
	if err := u.pruneIgnored(); err != nil {
		return err
	}
	for _, e := range u.events {
		u.out.AddEvent(u.out.About, e.kind, e.reason, "%s", e.text)
	}
	u.out.Again = u.again
	return u.writeJob()
}

// elapsed is how long ago something was that the Job has a stamp of. Clocks of machines differ and
// jump: from the first look on this leader's own passage of time counts.
func (u *update) elapsed(what string, written time.Time) time.Duration {
	s, seen := u.known.stamps[what]
	if !seen || !s.written.Equal(written) {
		s = stamp{written, time.Now().Add(-max(0, u.now.Sub(written)))}
		u.known.stamps[what] = s
	}
	return time.Since(s.at)
}

// load reads what the Job remembers, and its Pods.
func (u *update) load() error {
	u.record = batch.RecordOf(u.job)
	var err error
	if u.done, err = batch.ParseIndexes(u.job.Status.CompletedIndexes); err != nil {
		return err
	}
	if text := u.job.Status.FailedIndexes; text != nil {
		if u.failed, err = batch.ParseIndexes(*text); err != nil {
			return err
		}
	}
	if n := u.job.Spec.Completions; n != nil {
		u.done, u.failed = u.done.Below(int(*n)), u.failed.Below(int(*n))
	}
	live := u.live[u.row.UID]
	for _, key := range slices.SortedFunc(maps.Keys(live), state.Key.Compare) {
		p := live[key]
		w := &worker{Pod: p, index: noIndex, gone: u.gone[key]}
		if batch.IsIndexed(&u.job.Spec) {
			if w.index, err = strconv.Atoi(p.Labels[batchv1.JobCompletionIndexAnnotation]); err != nil {
				continue // nothing that we have made
			}
			if p.Finished() && u.done.Has(w.index) {
				delete(live, key) // it is counted
				continue
			}
		}
		if p.Finished() || w.gone && p.Deleting {
			full, err := controller.ReadPod(u.Store, p)
			if err != nil {
				return err
			}
			if p.Finished() {
				w.end = endOf(full, u.late[key])
			} else {
				w.stopped = full.Status.Reason != object.ReasonLeaseHeld
			}
		}
		u.workers = append(u.workers, w)
	}
	slices.SortStableFunc(u.workers, func(a, b *worker) int { return a.CreatedAt.Compare(b.CreatedAt) })
	return nil
}

// remove proposes that a Job goes whose time to live is over. Its Pods follow it.
func (u *update) remove() error {
	c := batch.Ended(u.job)
	u.out.Ops = []*logv1.Op{object.Delete(u.row.Key, u.row.Version)}
	u.out.AddEvent(u.out.About, corev1.EventTypeNormal, batch.ReasonExpired, "it ended at %s (%s), and was removed by its ttlSecondsAfterFinished, %d",
		c.LastTransitionTime.UTC().Format("15:04:05"), c.Type, *u.job.Spec.TTLSecondsAfterFinished)
	return nil
}

// stopPods proposes the end of Pods, as far as budgets and the room elsewhere allow those that are
// to move.
func (u *update) stopPods() error {
	left := u.budgets.DisruptionsAllowed(u.job.Namespace)
	for _, r := range u.stop {
		if r.moves && r.Node != "" {
			if refused := u.RefuseReplacement(r.Pod); refused != nil {
				u.out.Hold(u.Store, r.Pod, core.BlockByRoom(refused.String()))
				u.lookAgain(lookForRoom)
				continue
			}
			if left != nil {
				if against := left.Against(r.Pod); len(against) > 0 {
					u.out.Hold(u.Store, r.Pod, core.BlockByBudgets(against, left.Never(r.Pod)))
					u.lookAgain(lookForRoom)
					continue
				}
				left.Spend(r.Pod)
			}
		}
		stopped, err := u.out.Stop(u.Store, r.Pod, r.why, u.now)
		if err != nil {
			return err
		}
		if stopped && r.moves {
			u.evicted(r.worker, r.why)
		}
		if stopped && r.fails { // in the transaction that deletes it, after which its end is not counted
			u.job.Status.Failed++
		}
	}
	return nil
}

// createPods proposes new Pods, placed already where they fit.
func (u *update) createPods() error {
	if len(u.create) == 0 {
		return nil
	}
	made := make([]*corev1.Pod, len(u.create))
	asked := make([]scheduling.Pod, len(made))
	for i, index := range u.create {
		made[i] = newPod(u.job, index, u.record.Indexes[index].N, u.Random(), u.UID(), u.now)
		u.Cache.SetLimits(made[i])
		asked[i] = scheduling.Pod{Key: made[i].Namespace + "/" + made[i].Name, Owner: u.row.UID, Shape: cache.ShapeFor(made[i]), Labels: &scheduling.Labels{Namespace: u.job.Namespace, Set: made[i].Labels}}
	}
	u.UpdateLoads()
	choices := make([]scheduling.Choice, len(made))
	if len(asked[0].Shape.Claims) == 0 { // else the scheduler places them, as it binds their claims with them
		choices = scheduling.Choose(u.Cache.View, asked)
	}
	for i, c := range choices {
		if err := u.out.Create(made[i], 0, asked[i], c, u.now, ""); err != nil {
			return err
		}
	}
	return nil
}

// markCounted notes on Pods that their end is counted. Those of a Job that has ended need no mark.
func (u *update) markCounted() error {
	if batch.Ended(u.job).Type != "" {
		return nil
	}
	for _, w := range u.counted {
		if w.gone {
			continue
		}
		full, err := controller.ReadPod(u.Store, w.Pod)
		if err != nil {
			return err
		}
		if full.Labels = maps.Clone(full.Labels); full.Labels == nil {
			full.Labels = map[string]string{}
		}
		label := labelCounted
		if w.Preempted != "" {
			label = labelPreempted
		}
		full.Labels[label] = "true"
		if w.ignored {
			full.Labels[labelIgnored] = "true"
		}
		if err := u.out.Put(full, w.Version); err != nil {
			return err
		}
	}
	return nil
}

// pruneIgnored removes the oldest Pods with an ignored failure to make way for those that this step
// counts, which all stay. Other steps do not pay for the walk over the Job's Pods.
func (u *update) pruneIgnored() error {
	added := 0
	for _, w := range u.counted {
		if w.ignored {
			added++
		}
	}
	if added == 0 {
		return nil
	}
	var kept []*cache.Pod
	for _, p := range u.Cache.ByOwner[u.row.UID] {
		if p.Labels[labelIgnored] != "" && p.Labels[labelCounted] != "" && p.Finished() && !p.Deleting && !u.gone[p.Key] {
			kept = append(kept, p)
		}
	}
	slices.SortFunc(kept, func(a, b *cache.Pod) int { return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), a.Key.Compare(b.Key)) })
	surplus := max(0, len(kept)+added-keepIgnored)
	for _, p := range kept[:min(surplus, len(kept), max(added, controller.MaxPods))] {
		if _, err := u.out.Stop(u.Store, p, "its failure is ignored and newer Pods have failed", u.now); err != nil {
			return err
		}
	}
	return nil
}

// writeJob proposes the status as it will be, or makes sure that the Job is still what the proposal
// is based on.
func (u *update) writeJob() error {
	if batch.Ended(u.job).Type != "" {
		u.record.Indexes = nil
	}
	if err := batch.SetRecord(u.job, u.record); err != nil {
		return err
	}
	return u.out.Finish(u.job, u.row)
}

// podName returns the name of a new Pod, in which the Job's is cut where both would not fit.
func podName(job string, index int, random uint64) string {
	if index != noIndex {
		job = fmt.Sprintf("%s-%d", job, index)
	}
	return object.PodName(strings.TrimRight(job[:min(len(job), 57)], "-."), random)
}
