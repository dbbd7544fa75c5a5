package copy

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A member is one volume of a job.
type member struct {
	id     string
	volume storage.NodeVolume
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
	node   string   // the node that keeps the replicas
	ids    []string // member IDs, sorted
	stop   context.CancelFunc
	ended  chan struct{} // closed when run has returned
	woken  notify.Signal // members or waiters have changed
	freed  notify.Signal // containers have exited

	// mu guards the next three fields.
	mu       sync.Mutex
	members  []member         // in the order of ids; replaced, never modified
	waiters  []chan<- outcome // callers waiting for a transfer that starts after their request
	progress replication.Progress

	// Once the job has started, the following fields are used only by run. A successor reads
	// completed after ended is closed.
	predecessors []*job // jobs that share members with this one and must end before it starts
	seenMembers  []member
	seenPhase    phase
	due          time.Time
	completed    bool                  // this job or a predecessor has completed a transfer
	failingSince time.Time             // start of the current series of failures
	failures     int                   // number of consecutive failures
	finalReports []*skeinv1.CopyReport // reports of a move's final transfer, once it has succeeded
}

// An outcome is the result of one transfer.
type outcome struct {
	reports  map[string]replication.Report // by volume; members without data have none
	err      error
	problem  string          // user-facing text for err, or for a failure of the after-copy hook
	hooks    time.Duration   // time spent in hooks
	unfrozen bool            // see freeze.Hooks
	stopped  bool            // no container was using the volumes, and none will start to
	recorded <-chan struct{} // closed when the leader has recorded a requested transfer
}

func newJob(copier *Copier, node string, members []member, stop context.CancelFunc) *job {
	return &job{
		copier:  copier,
		node:    node,
		ids:     memberIDs(members),
		stop:    stop,
		ended:   make(chan struct{}),
		woken:   notify.New(),
		freed:   notify.New(),
		members: members,
		due:     time.Now().Add(initialDelay),
	}
}

// inherit makes a new job the successor of a stopped job if the two share a member. The new job
// then runs immediately, because the group's replicas are from different times until it has run.
func (j *job) inherit(old *job) {
	if old.node == j.node && slices.ContainsFunc(old.ids, j.has) {
		j.predecessors = append(j.predecessors, old)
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

func (j *job) setProgress(progress replication.Progress) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.progress = progress
}

// take returns the members, and removes and returns the pending requests for a transfer.
func (j *job) take() ([]member, []chan<- outcome) {
	j.mu.Lock()
	defer j.mu.Unlock()

	waiters := j.waiters
	j.waiters = nil
	return j.members, waiters
}

// A phase is the state of a volume move. It is zero unless all members of a job are moving to the
// job's node.
type phase struct {
	moving   bool
	stopping bool  // the Pods are being stopped, so the next transfer is the final one
	since    int64 // distinguishes moves; Unix nanoseconds
}

func (j *job) phaseOf(members []member) phase {
	result := phase{moving: true, stopping: true}
	for i, m := range members {
		move := m.volume.Move
		if move == nil || move.To != j.node {
			return phase{}
		}

		if !move.Stopping {
			result.stopping = false
		}
		if since := move.Since.UnixNano(); i == 0 || since > result.since {
			result.since = since
		}
	}
	return result
}

// currentPhase returns the phase in the latest assignment, which may be newer than the one with
// which the running transfer started.
func (j *job) currentPhase() phase {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.phaseOf(j.members)
}

// run replicates until ctx ends.
func (j *job) run(ctx context.Context) {
	defer close(j.ended)
	j.awaitPredecessors()

	timer := time.NewTimer(0)
	defer timer.Stop()

	for ctx.Err() == nil {
		members, waiters := j.take()
		j.observe(members)

		isDue := time.Until(j.due) <= 0
		switch {
		case len(waiters) > 0:
			j.transfer(ctx, members, waiters)
		case isDue && j.finalReports != nil:
			j.repeatFinalReports()
		case isDue:
			j.transfer(ctx, members, nil)
		}

		timer.Reset(max(0, time.Until(j.due)))
		select {
		case <-ctx.Done():
		case <-j.woken.C():
		case <-timer.C:
		}
	}
}

func (j *job) awaitPredecessors() {
	for _, old := range j.predecessors {
		<-old.ended
		if old.completed {
			j.completed = true
		}
	}
	j.predecessors = nil
}

// repeatFinalReports sends the reports of a move's final transfer again, because they may have been
// lost or the leader may have changed.
func (j *job) repeatFinalReports() {
	j.copier.reporter.addUrgent(j.finalReports)
	j.due = time.Now().Add(moveInterval)
}

// transfer replicates the members once, schedules the next transfer, and reports the outcome to the
// leader and the waiters. If the job is stopped in the meantime, it reports nothing.
func (j *job) transfer(ctx context.Context, members []member, waiters []chan<- outcome) {
	requested := len(waiters) > 0
	urgent := requested || j.phaseOf(members).moving
	result := j.copy(ctx, members, urgent)
	if ctx.Err() != nil {
		return
	}

	if result.err != nil {
		j.finishFailed(members, result)
	} else {
		result.recorded = j.finishSucceeded(members, result, requested)
	}

	for _, waiter := range waiters {
		waiter <- result
	}
}

// finishFailed schedules a retry, and reports the failure unless it may still resolve itself.
func (j *job) finishFailed(members []member, result outcome) {
	now := time.Now()
	j.failures++
	if j.failingSince.IsZero() {
		j.failingSince = now
	}
	j.due = now.Add(j.retryDelay(members, result.err))

	if errors.Is(result.err, errAbsent) {
		return // a Pod that needs the volume reports this
	}
	if isTransient(result.err) && now.Sub(j.failingSince) < transientGrace {
		return
	}
	j.copier.reporter.add(j.buildReports(members, result))
}

// finishSucceeded schedules the next transfer and reports the current one to the leader. If the
// transfer was requested, it returns a channel that is closed when the leader has recorded it.
func (j *job) finishSucceeded(members []member, result outcome, requested bool) <-chan struct{} {
	j.completed = true
	j.failingSince = time.Time{}
	j.failures = 0
	j.due = time.Now().Add(j.nextInterval(members, result))

	reports := j.buildReports(members, result)
	if result.stopped {
		j.finalReports = reports
	}

	switch {
	case requested:
		return j.copier.reporter.addAndNotify(reports)
	case j.phaseOf(members).moving:
		j.copier.reporter.addUrgent(reports)
	default:
		j.copier.reporter.add(reports)
	}
	return nil
}

// buildReports returns one report per member.
func (j *job) buildReports(members []member, result outcome) []*skeinv1.CopyReport {
	moving := j.phaseOf(members).moving
	succeeded := result.err == nil

	// After a failure, the report for a single volume describes its previous replica. For a group,
	// some members may already have the new time, while the others catch up only when they are used.
	// The reports then omit the times, so that the leader keeps the ones that it has.
	describeReplicas := succeeded || len(members) == 1

	reports := make([]*skeinv1.CopyReport, len(members))
	for i, m := range members {
		report := &skeinv1.CopyReport{
			Volume:     m.id,
			Generation: m.volume.Generation,
			Node:       j.node,
			Stopped:    result.stopped,
			Problem:    result.problem,
			Full:       errors.Is(result.err, replication.ErrFull),
		}
		if moving {
			report.MoveNs = m.volume.Move.Since.UnixNano()
		}

		transferred := result.reports[m.id]
		if describeReplicas && transferred.Replica.Number > 0 {
			report.TimeMs = transferred.Replica.At.UnixMilli()
			report.Bytes = transferred.Replica.Bytes
			report.Files = transferred.Replica.Files
			if succeeded {
				report.BytesSent = transferred.Sent
				report.Warning = transferred.Replica.Warning
			}
		}
		reports[i] = report
	}
	return reports
}
