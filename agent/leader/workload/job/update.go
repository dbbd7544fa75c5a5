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
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// capacityPollInterval is how often the controller checks again whether a Pod fits on another node.
const capacityPollInterval = 2 * time.Second

// keepIgnored is how many Pods with an ignored failure are kept for their logs. The limit is needed
// because backoffLimit does not bound the number of such Pods.
const keepIgnored = 10

// update holds the state for building one proposal. The cache is locked throughout.
type update struct {
	*Controller
	plan
	row  *state.Row
	gone map[state.Key]bool
	info *jobInfo
	out  workload.Proposal
}

// write plans the next step and adds it to the proposal.
func (u *update) write() error {
	u.out.Admission = u.NewAdmission(u.Queue, u.row.Key, u.out.About)
	defer u.out.EndAdmission()
	u.since = u.elapsed
	if err := u.load(); err != nil {
		return err
	}
	u.build()
	if u.expired {
		if !u.awaitsCronJob() {
			return u.remove()
		}
		u.requeueIn(time.Second)
	}
	planned := len(u.create)
	if limit := u.PodsAtOnce(u.row); len(u.create) > limit || len(u.stop) > limit {
		u.requeueIn(0)
		u.create = u.create[:min(len(u.create), limit)]
		u.stop = u.stop[:min(len(u.stop), limit)]
	}
	if err := u.stopPods(); err != nil {
		return err
	}
	if err := u.createPods(); err != nil {
		return err
	}
	if u.out.Admission.Waiting { // the plan has counted all new Pods as active
		u.job.Status.Active -= int32(planned - len(u.create))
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
	u.out.RequeueAfter = u.requeueAfter
	return u.writeJob()
}

// elapsed returns the time since a timestamp stored in the Job. Wall clocks differ between nodes
// and can jump, so the leader uses its wall clock only when it first sees a timestamp. From then
// on, it measures with its monotonic clock.
func (u *update) elapsed(name string, written time.Time) time.Duration {
	s, seen := u.info.stamps[name]
	if !seen || !s.written.Equal(written) {
		s = stamp{written, time.Now().Add(-max(0, u.now.Sub(written)))}
		u.info.stamps[name] = s
	}
	return time.Since(s.at)
}

// load reads the Job's stored record and its Pods.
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
		u.done = u.done.Below(int(*n))
		u.failed = u.failed.Below(int(*n))
	}
	live := u.live[u.row.UID]
	for _, key := range slices.SortedFunc(maps.Keys(live), state.Key.Compare) {
		p := live[key]
		w := &worker{Pod: p, index: noIndex, gone: u.gone[key]}
		if batch.IsIndexed(&u.job.Spec) {
			if w.index, err = strconv.Atoi(p.Labels[batchv1.JobCompletionIndexAnnotation]); err != nil {
				continue // not created by this controller
			}
			if p.Finished() && u.done.Has(w.index) {
				delete(live, key) // already counted
				continue
			}
		}
		if p.Finished() || w.gone && p.Deleting {
			pod, err := controller.ReadPod(u.Store, p)
			if err != nil {
				return err
			}
			if p.Finished() {
				w.outcome = outcomeOf(pod, u.finishedFirst[key])
			} else {
				w.stopped = pod.Status.Reason != object.ReasonLeaseHeld
			}
		}
		u.workers = append(u.workers, w)
	}
	slices.SortStableFunc(u.workers, func(a, b *worker) int { return a.CreatedAt.Compare(b.CreatedAt) })
	return nil
}

// awaitsCronJob reports whether the finished Job's CronJob has yet to record the result, which
// would be lost with the Job. The wait is limited, because the CronJob's updates may be failing.
func (u *update) awaitsCronJob() bool {
	owner := kind.BuiltinController(u.job)
	if owner == nil || u.since("ended", batch.FinishedCondition(u.job).LastTransitionTime.Time) > time.Minute {
		return false
	}
	row, ok := u.Store.Get(state.Key{Kind: object.KindCronJob, Namespace: u.job.Namespace, Name: owner.Name})
	if !ok {
		return false
	}
	cron, err := object.Decode[batchv1.CronJob](row)
	return err == nil && slices.ContainsFunc(cron.Status.Active, func(ref corev1.ObjectReference) bool { return ref.UID == u.job.UID })
}

// remove proposes deleting a Job whose TTL has expired. Its Pods are garbage collected.
func (u *update) remove() error {
	c := batch.FinishedCondition(u.job)
	u.out.Ops = []*logv1.Op{object.Remove(u.row, u.now)}
	eventType := corev1.EventTypeNormal
	cause := ""
	// The warning triggers a notification. A CronJob reports its failed runs itself.
	if c.Type == batchv1.JobFailed && kind.BuiltinController(u.job) == nil {
		eventType = corev1.EventTypeWarning
		cause = ": " + kind.OneLine(c.Message)
	}
	u.out.AddEvent(u.out.About, eventType, batch.ReasonExpired, "finished at %s (%s) and was deleted because ttlSecondsAfterFinished is %d%s",
		c.LastTransitionTime.UTC().Format("15:04:05"), c.Type, *u.job.Spec.TTLSecondsAfterFinished, cause)
	return nil
}

// stopPods proposes stopping Pods. An evicted Pod is only stopped if the disruption budgets allow
// it and its replacement fits on another node.
func (u *update) stopPods() error {
	allowance := u.budgets.DisruptionsAllowed(u.job.Namespace)
	for _, r := range u.stop {
		if r.moves && r.Node != "" {
			if refused := u.RefuseReplacement(r.Pod); refused != nil {
				u.out.Hold(u.Store, r.Pod, core.BlockByRoom(refused.String()))
				u.requeueIn(capacityPollInterval)
				continue
			}
			if allowance != nil {
				if blocking := allowance.BlockedBy(r.Pod); len(blocking) > 0 {
					u.out.Hold(u.Store, r.Pod, core.BlockByBudgets(blocking, allowance.NeverAllows(r.Pod)))
					u.requeueIn(capacityPollInterval)
					continue
				}
				allowance.Spend(r.Pod)
			}
		}
		stopped, err := u.out.Stop(u.Store, r.Pod, r.why, u.now)
		if err != nil {
			return err
		}
		if stopped && r.moves {
			u.evicted(r.worker, r.why)
		}
		if stopped && r.fails { // count it now: the outcome of a deleted Pod is not counted
			u.job.Status.Failed++
		}
	}
	return nil
}

// createPods proposes new Pods, scheduling those that fit.
func (u *update) createPods() error {
	if len(u.create) == 0 {
		return nil
	}
	pods := make([]*corev1.Pod, 0, len(u.create))
	requests := make([]scheduling.Pod, 0, len(u.create))
	planned := u.create
	u.create = nil
	for _, index := range planned {
		p := newPod(u.job, index, u.record.Indexes[index].N, u.Random(), u.UID(), u.now)
		u.Cache.SetLimits(p)
		u.ApplyAccount(p, u.job)
		p = u.out.Admission.Pod(p, u.job)
		if p == nil {
			continue
		}
		u.create = append(u.create, index)
		pods = append(pods, p)
		requests = append(requests, scheduling.Pod{Key: p.Namespace + "/" + p.Name, Owner: u.row.UID, Shape: cache.ShapeFor(p), Labels: &scheduling.Labels{Namespace: u.job.Namespace, Set: p.Labels}})
	}
	if len(pods) == 0 {
		return nil
	}
	u.UpdateLoads()
	choices := make([]scheduling.Choice, len(pods))
	if !workload.HasClaims(requests) {
		choices = scheduling.Choose(u.Cache.View, requests)
	}
	for i, c := range choices {
		if err := u.out.Create(pods[i], 0, requests[i], c, u.now, ""); err != nil {
			return err
		}
	}
	return nil
}

// markCounted labels the Pods whose outcome was counted. Pods of a finished Job need no label.
func (u *update) markCounted() error {
	if batch.FinishedCondition(u.job).Type != "" {
		return nil
	}
	for _, w := range u.counted {
		if w.gone {
			continue
		}
		pod, err := controller.ReadPod(u.Store, w.Pod)
		if err != nil {
			return err
		}

		pod.Labels = maps.Clone(pod.Labels)
		if pod.Labels == nil {
			pod.Labels = map[string]string{}
		}
		label := labelCounted
		if w.Preempted != "" {
			label = labelPreempted
		}
		pod.Labels[label] = "true"
		if w.ignored {
			pod.Labels[labelIgnored] = "true"
		}
		if err := u.out.Put(pod, w.Version); err != nil {
			return err
		}
	}
	return nil
}

// pruneIgnored removes the oldest Pods with an ignored failure, so that about keepIgnored remain.
// It never removes the Pods that this step counts. To avoid scanning the Job's Pods in every step,
// it does nothing unless this step counts an ignored failure.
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
		if _, err := u.out.Stop(u.Store, p, "podFailurePolicy ignores its failure, and only the newest such Pods are kept", u.now); err != nil {
			return err
		}
	}
	return nil
}

// writeJob proposes the new status. If the status is unchanged, it adds a check that the Job has
// not been modified.
func (u *update) writeJob() error {
	if batch.FinishedCondition(u.job).Type != "" {
		u.record.Indexes = nil
	}
	if err := batch.SetRecord(u.job, u.record); err != nil {
		return err
	}
	return u.out.Finish(u.job, u.row)
}

// podName returns the name of a new Pod. The Job's name is truncated if the result would be too
// long.
func podName(job string, index int, random uint64) string {
	if index != noIndex {
		job = fmt.Sprintf("%s-%d", job, index)
	}
	return object.PodName(strings.TrimRight(job[:min(len(job), 57)], "-."), random)
}
