package copy

import (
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

// How often copies are made.
const (
	every     = 5 * time.Minute
	everyMany = 10 * time.Minute // of a volume with many files, which takes a while to look through
	manyFiles = 50_000
	// hookShare is how much longer than its commands take the pause between two copies is.
	hookShare = 20
	hookMost  = 25 * time.Minute // of that pause

	soon      = 15 * time.Second // after a volume has come into being, or this agent
	absent    = 10 * time.Second // until a volume that nobody has used is looked for again
	moveEvery = 5 * time.Second  // while a volume moves
	// stoppedRetry is how soon the last copy of a move is tried again at first.
	stoppedRetry = 50 * time.Millisecond
	retryMost    = 10 * time.Minute // after failures in a row, from a minute on
	patience     = 10 * time.Minute // until people hear of what heals by itself as a rule
)

// A member is one volume of a job.
type member struct {
	id string
	storage.NodeVolume
}

func idsOf(members []member) []string {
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
	ids    []string // of the members, sorted
	stop   context.CancelFunc
	ended  chan struct{} // closed when run has returned
	after  []*job        // jobs with some of the same members, which must end first
	woken  notify.Signal
	freed  notify.Signal // containers have exited

	mu       sync.Mutex
	members  []member
	asked    []chan<- outcome // callers waiting for a transfer that starts after their request
	progress replication.Progress

	// Only run uses these.
	due     time.Time
	whole   bool                  // this job or a predecessor has completed a transfer
	failing time.Time             // start of the current series of failures
	tries   int                   // length of that series
	stopped []*skeinv1.CopyReport // reports of a move's final transfer
}

// An outcome is the result of one transfer.
type outcome struct {
	reports map[string]replication.Report // by volume; members without data have none
	err     error
	problem string          // err, or the failure of the after-copy hook, for users
	hooks   time.Duration   // time spent in hooks
	stopped bool            // no container had the volumes, and none will get them
	heard   <-chan struct{} // closed when the leader has recorded a requested transfer
}

func newJob(c *Copier, node string, members []member, stop context.CancelFunc) *job {
	return &job{
		copier: c, node: node, ids: idsOf(members), stop: stop, ended: make(chan struct{}),
		woken: notify.New(), freed: notify.New(), members: members, due: time.Now().Add(soon),
	}
}

// inherit makes a new job the successor of a stopped one, if the two share a member. Until the new
// job has run, the group's replicas are from different times, so it runs at once.
func (j *job) inherit(old *job) {
	if old.node == j.node && slices.ContainsFunc(old.ids, j.has) {
		j.after, j.due = append(j.after, old), time.Now()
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

// ask requests a transfer now. answer must have room for the outcome.
func (j *job) ask(answer chan<- outcome) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.asked = append(j.asked, answer)
	j.woken.Notify()
}

// far is how far the copy is that is being made.
func (j *job) far() replication.Progress {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.progress
}

func (j *job) setProgress(p replication.Progress) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.progress = p
}

// take returns the members, and the requests for a transfer.
func (j *job) take() ([]member, []chan<- outcome) {
	j.mu.Lock()
	defer j.mu.Unlock()
	asked := j.asked
	j.asked = nil
	return j.members, asked
}

// A phase is the state of a move of a job's members to the job's node.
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
		if p.stopping = p.stopping && m.Move.Stopping; i == 0 || m.Move.Since.UnixNano() > p.since {
			p.since = m.Move.Since.UnixNano()
		}
	}
	return p
}

// outdated reports whether a change of the assignment calls for a transfer now: the target has
// lost a replica, or a member that had no data has got some since the last transfer.
func (j *job) outdated(before, now []member) bool {
	for i, m := range now {
		if slices.Contains(m.Lost, j.node) && (before == nil || !slices.Contains(before[i].Lost, j.node)) {
			return true
		}
		if j.whole && before != nil && before[i].New && !m.New {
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
		j.whole = j.whole || old.whole
	}
	j.after = nil
	timer := time.NewTimer(0)
	defer timer.Stop()
	var before []member
	var phaseBefore phase
	for ctx.Err() == nil {
		members, asked := j.take()
		p := j.phaseOf(members)
		if p != phaseBefore {
			j.stopped = nil
		}
		if p.moving && p != phaseBefore || j.outdated(before, members) {
			j.due = time.Now()
		}
		before, phaseBefore = members, p
		switch wait := time.Until(j.due); {
		case j.stopped != nil && len(asked) == 0:
			if wait <= 0 { // the report may be lost, and the leader may change
				j.copier.reports.add(true, j.stopped...)
				j.due = time.Now().Add(moveEvery)
			}
		case wait <= 0 || len(asked) > 0:
			o := j.copy(ctx, members, len(asked) > 0 || p.moving)
			if ctx.Err() != nil {
				return
			}
			o.heard = j.settle(members, o, len(asked) > 0)
			for _, answer := range asked {
				answer <- o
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

// settle schedules the next transfer and reports this one to the leader. For a successful transfer
// that was requested, it returns a channel that is closed when the leader has recorded it.
func (j *job) settle(members []member, o outcome, asked bool) (heard <-chan struct{}) {
	now, p, reports := time.Now(), j.phaseOf(members), j.reportsOf(members, o)
	if o.err != nil {
		j.tries++
		if j.failing.IsZero() {
			j.failing = now
		}
		j.due = now.Add(j.pause(p, o.err))
		// A Pod that needs an absent volume reports that itself.
		if (!passes(o.err) || now.Sub(j.failing) >= patience) && !errors.Is(o.err, errAbsent) {
			j.copier.reports.add(false, reports...)
		}
		return nil
	}
	j.whole, j.failing, j.tries = true, time.Time{}, 0
	var files int64
	for _, r := range o.reports {
		files += r.Copy.Files
	}
	pause := every
	if files > manyFiles {
		pause = everyMany
	}
	j.due = now.Add(max(pause, min(hookShare*o.hooks, hookMost)))
	if p.moving {
		j.due = now.Add(moveEvery)
	}
	if o.stopped {
		j.stopped = reports
	}
	if asked {
		return j.copier.reports.tell(reports...)
	}
	j.copier.reports.add(p.moving, reports...)
	return nil
}

// reportsOf returns one report per member.
func (j *job) reportsOf(members []member, o outcome) []*skeinv1.CopyReport {
	moving := j.phaseOf(members).moving
	out := make([]*skeinv1.CopyReport, len(members))
	for i, m := range members {
		out[i] = &skeinv1.CopyReport{Volume: m.id, Generation: m.Generation, Node: j.node, Stopped: o.stopped, Problem: o.problem}
		if moving {
			out[i].MoveNs = m.Move.Since.UnixNano()
		}
		// After a failure the report of a single volume has its previous replica. In a group some
		// members may have the new time already, although the others will catch up when they are
		// used, so the leader keeps the times that it has.
		if r := o.reports[m.id]; r.Copy.Number > 0 && (o.err == nil || len(members) == 1) {
			out[i].TimeMs, out[i].Bytes, out[i].Files = r.Copy.At.UnixMilli(), r.Copy.Bytes, r.Copy.Files
			if o.err == nil {
				out[i].BytesSent, out[i].Warning = r.Sent, r.Copy.Warning
			}
		}
	}
	return out
}

// pause returns the backoff after a failure.
func (j *job) pause(p phase, err error) time.Duration {
	switch {
	case errors.Is(err, errUsed):
		return stoppedRetry // the last Pod is slow to exit
	case errors.Is(err, errAbsent):
		return absent
	case p.stopping: // the Pods are waiting
		return min(stoppedRetry<<min(j.tries-1, 10), moveEvery)
	case p.moving:
		return moveEvery
	case passes(err) && j.tries < 6:
		return absent
	}
	return min(time.Minute<<min(j.tries-1, 4), retryMost)
}
