package copy

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// Replication intervals.
const (
	interval            = storage.DefaultSyncInterval
	largeVolumeInterval = 10 * time.Minute // for a volume with many files, because scanning it is slow
	manyFiles           = 50_000
	// hookIntervalFactor is the minimum ratio of the interval between transfers to the time spent
	// in hooks.
	hookIntervalFactor = 20
	maxHookInterval    = 25 * time.Minute // upper bound on an interval that was extended because of hooks

	initialDelay = 15 * time.Second // after a volume is created or the agent starts
	shortRetry   = 10 * time.Second // delay before retrying a volume without data, or after a transient error
	moveInterval = 5 * time.Second  // during a move
	// finalRetry is the initial backoff for the final transfer of a move.
	finalRetry     = 50 * time.Millisecond
	maxBackoff     = 10 * time.Minute // the backoff starts at one minute
	transientGrace = 10 * time.Minute // how long a transient failure lasts before it is reported
)

// A member is one volume of a job.
type member struct {
	id string
	storage.NodeVolume
}

func memberIDs(members []member) []string {
	ids := make([]string, len(members))
	for i, m := range members {
		ids[i] = m.id
	}
	return ids
}

// A job keeps the replicas of one consistency group on one node up to date.
type job struct {
	copier *Copier
	node   string
	ids    []string // member IDs, sorted
	stop   context.CancelFunc
	ended  chan struct{} // closed when run has returned
	after  []*job        // jobs that share members with this one and must end before it starts
	woken  notify.Signal
	freed  notify.Signal // containers have exited

	mu       sync.Mutex
	members  []member
	waiters  []chan<- outcome // callers waiting for a transfer that starts after their request
	progress replication.Progress

	// The following fields are used only by run.
	due          time.Time
	completed    bool                  // this job or a predecessor has completed a transfer
	failingSince time.Time             // start of the current series of failures
	tries        int                   // number of consecutive failures
	stopped      []*skeinv1.CopyReport // reports of a move's final transfer
}

// An outcome is the result of one transfer.
type outcome struct {
	reports  map[string]replication.Report // by volume; members without data have none
	err      error
	problem  string          // user-facing text for err, or for a failure of the after-copy hook
	hooks    time.Duration   // time spent in hooks
	stopped  bool            // no container was using the volumes, and none will start to
	recorded <-chan struct{} // closed when the leader has recorded a requested transfer
}

func newJob(c *Copier, node string, members []member, stop context.CancelFunc) *job {
	return &job{
		copier: c, node: node, ids: memberIDs(members), stop: stop, ended: make(chan struct{}),
		woken: notify.New(), freed: notify.New(), members: members, due: time.Now().Add(initialDelay),
	}
}

// inherit makes a new job the successor of a stopped job if the two share a member. The new job
// then runs immediately, because the group's replicas are from different times until it has run.
func (j *job) inherit(old *job) {
	if old.node == j.node && slices.ContainsFunc(old.ids, j.has) {
		j.after = append(j.after, old)
		j.due = time.Now()
	}
}

func (j *job) has(id string) bool { return slices.Contains(j.ids, id) }

// update gives the job the current assignment of its members.
func (j *job) update(members []member) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.members = members
	j.woken.Notify()
}

// trigger requests an immediate transfer. result must have room for the outcome.
func (j *job) trigger(result chan<- outcome) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.waiters = append(j.waiters, result)
	j.woken.Notify()
}

// currentProgress returns the progress of the running transfer.
func (j *job) currentProgress() replication.Progress {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.progress
}

func (j *job) setProgress(p replication.Progress) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.progress = p
}

// take returns the members, and removes and returns the pending requests for a transfer.
func (j *job) take() ([]member, []chan<- outcome) {
	j.mu.Lock()
	defer j.mu.Unlock()
	waiters := j.waiters
	j.waiters = nil
	return j.members, waiters
}

// A phase is the state of a volume move, for a job whose members are moving to the job's node.
type phase struct {
	moving   bool
	stopping bool  // the Pods are being stopped, so the next transfer is the final one
	since    int64 // distinguishes moves; Unix nanoseconds
}

func (j *job) phaseOf(members []member) phase {
	p := phase{moving: true, stopping: true}
	for i, m := range members {
		if m.Move == nil || m.Move.To != j.node {
			return phase{}
		}

		p.stopping = p.stopping && m.Move.Stopping
		if i == 0 || m.Move.Since.UnixNano() > p.since {
			p.since = m.Move.Since.UnixNano()
		}
	}
	return p
}

// outdated reports whether a change in the assignment requires an immediate transfer. That is the
// case if the target node has lost a replica, or if a member that had no data at the last transfer
// now has data.
func (j *job) outdated(before, now []member) bool {
	for i, m := range now {
		if slices.Contains(m.Lost, j.node) && (before == nil || !slices.Contains(before[i].Lost, j.node)) {
			return true
		}
		if j.completed && before != nil && before[i].New && !m.New {
			return true
		}
	}
	return false
}

// run replicates until ctx ends.
func (j *job) run(ctx context.Context) {
	defer close(j.ended)
	for _, old := range j.after {
		<-old.ended
		j.completed = j.completed || old.completed
	}
	j.after = nil
	timer := time.NewTimer(0)
	defer timer.Stop()
	var before []member
	var phaseBefore phase
	for ctx.Err() == nil {
		members, waiters := j.take()
		p := j.phaseOf(members)
		if p != phaseBefore {
			j.stopped = nil
		}
		if p.moving && p != phaseBefore || j.outdated(before, members) {
			j.due = time.Now()
		}
		if before != nil && before[0].Interval != members[0].Interval && j.completed {
			j.due = time.Now() // the next transfer was scheduled with the old interval
		}
		before = members
		phaseBefore = p
		switch wait := time.Until(j.due); {
		case j.stopped != nil && len(waiters) == 0:
			if wait <= 0 { // repeat the report, because it may have been lost or the leader may have changed
				j.copier.reports.add(true, j.stopped...)
				j.due = time.Now().Add(moveInterval)
			}
		case wait <= 0 || len(waiters) > 0:
			o := j.copy(ctx, members, len(waiters) > 0 || p.moving)
			if ctx.Err() != nil {
				return
			}
			o.recorded = j.finish(members, o, len(waiters) > 0)
			for _, result := range waiters {
				result <- o
			}
		}
		timer.Reset(max(0, time.Until(j.due)))
		select {
		case <-ctx.Done():
		case <-j.woken.C():
		case <-timer.C:
		}
	}
}

// finish schedules the next transfer and reports the current one to the leader. If the transfer was
// requested and succeeded, finish returns a channel that is closed when the leader has recorded the
// transfer.
func (j *job) finish(members []member, o outcome, requested bool) (recorded <-chan struct{}) {
	now := time.Now()
	p := j.phaseOf(members)
	reports := j.buildReports(members, o)
	if o.err != nil {
		j.tries++
		if j.failingSince.IsZero() {
			j.failingSince = now
		}
		delay := j.backoff(p, o.err)
		if requested := members[0].Interval; requested > 0 && !errors.Is(o.err, replication.ErrFreeze) { // that error stalls the Pods
			delay = min(delay, requested)
		}
		j.due = now.Add(delay)
		// An absent volume is not reported here, because a Pod that needs the volume reports it.
		if (!isTransient(o.err) || now.Sub(j.failingSince) >= transientGrace) && !errors.Is(o.err, errAbsent) {
			j.copier.reports.add(false, reports...)
		}
		return nil
	}
	j.completed = true
	j.failingSince = time.Time{}
	j.tries = 0
	j.due = now.Add(cmp.Or(members[0].Interval, defaultInterval(o)))
	if p.moving {
		j.due = now.Add(moveInterval)
	}
	if o.stopped {
		j.stopped = reports
	}
	if requested {
		return j.copier.reports.addAndNotify(reports...)
	}
	j.copier.reports.add(p.moving, reports...)
	return nil
}

// defaultInterval returns the pause after a transfer of volumes whose claims set no interval.
func defaultInterval(o outcome) time.Duration {
	var files int64
	for _, r := range o.reports {
		files += r.Replica.Files
	}
	delay := interval
	if files > manyFiles {
		delay = largeVolumeInterval
	}
	return max(delay, min(hookIntervalFactor*o.hooks, maxHookInterval))
}

// buildReports returns one report per member.
func (j *job) buildReports(members []member, o outcome) []*skeinv1.CopyReport {
	moving := j.phaseOf(members).moving
	out := make([]*skeinv1.CopyReport, len(members))
	for i, m := range members {
		out[i] = &skeinv1.CopyReport{Volume: m.id, Generation: m.Generation, Node: j.node, Stopped: o.stopped, Problem: o.problem, Full: errors.Is(o.err, replication.ErrFull)}
		if moving {
			out[i].MoveNs = m.Move.Since.UnixNano()
		}
		// After a failure, the report for a single volume describes its previous replica. For a
		// group, some members may already have the new time, while the others catch up only when
		// they are used. The report then omits the times, so that the leader keeps the ones that it
		// has.
		if r := o.reports[m.id]; r.Replica.Number > 0 && (o.err == nil || len(members) == 1) {
			out[i].TimeMs = r.Replica.At.UnixMilli()
			out[i].Bytes = r.Replica.Bytes
			out[i].Files = r.Replica.Files
			if o.err == nil {
				out[i].BytesSent = r.Sent
				out[i].Warning = r.Replica.Warning
			}
		}
	}
	return out
}

// backoff returns the delay after a failure.
func (j *job) backoff(p phase, err error) time.Duration {
	switch {
	case errors.Is(err, errUsed):
		return finalRetry // the last Pod is slow to exit
	case errors.Is(err, errAbsent):
		return shortRetry
	case p.stopping: // the Pods are waiting
		return min(finalRetry<<min(j.tries-1, 10), moveInterval)
	case p.moving:
		return moveInterval
	case isTransient(err) && j.tries < 6:
		return shortRetry
	}
	return min(time.Minute<<min(j.tries-1, 4), maxBackoff)
}
