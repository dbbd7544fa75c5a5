package copy

import (
	"context"
	"errors"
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

// A job keeps one copy up to date.
type job struct {
	copier *Copier
	key    copyKey
	woken  notify.Signal
	freed  notify.Signal // containers have ended

	mu       sync.Mutex
	wanted   storage.NodeVolume
	asked    []chan<- outcome // who waits for a copy that begins from now on
	progress replication.Progress

	// Of run alone.
	due     time.Time
	whole   bool      // there is a whole copy, as this agent has made one
	failing time.Time // since when there is no newer one; zero: there is
	tries   int       // in a row that failed
	stopped *skeinv1.CopyReport
}

// An outcome is what came of a copy.
type outcome struct {
	replication.Report
	err     error
	problem string          // err in words for people
	hooks   time.Duration   // that the commands of the Pod took
	stopped bool            // no container had the volume, and none gets it
	heard   <-chan struct{} // closed when the leader has written down a copy that was asked for
}

func newJob(c *Copier, key copyKey, v storage.NodeVolume) *job {
	return &job{copier: c, key: key, woken: notify.New(), freed: notify.New(), wanted: v, due: time.Now().Add(soon)}
}

// tell has the job hear what the leader says of the volume now.
func (j *job) tell(v storage.NodeVolume) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.wanted = v
	j.woken.Notify()
}

// ask has a copy made at once, and its outcome sent to answer, which has room for it.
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

// take returns the volume as it is wanted, and who has asked for a copy of it.
func (j *job) take() (storage.NodeVolume, []chan<- outcome) {
	j.mu.Lock()
	defer j.mu.Unlock()
	asked := j.asked
	j.asked = nil
	return j.wanted, asked
}

// moves tells whether a volume is on its way to this copy's node.
func (j *job) moves(v storage.NodeVolume) bool { return v.Move != nil && v.Move.To == j.key.node }

// run makes copies until ctx ends.
func (j *job) run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var before storage.NodeVolume
	for ctx.Err() == nil {
		v, asked := j.take()
		if j.moves(v) && (!j.moves(before) || v.Move.Stopping != before.Move.Stopping || !v.Move.Since.Equal(before.Move.Since)) {
			j.due, j.stopped = time.Now(), nil
		}
		before = v
		if !j.moves(v) {
			j.stopped = nil
		}
		switch wait := time.Until(j.due); {
		case j.stopped != nil && len(asked) == 0:
			if wait <= 0 { // the answer may be lost, and the leader may change
				j.copier.reports.add(j.stopped, j.moves(v))
				j.due = time.Now().Add(moveEvery)
			}
		case wait <= 0 || len(asked) > 0:
			o := j.copy(ctx, v, len(asked) > 0 || j.moves(v))
			if ctx.Err() != nil {
				return
			}
			o.heard = j.settle(v, o, len(asked) > 0)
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

// settle says when the next copy is due, and tells the leader what came of this one. Of a new copy
// that was asked for it returns what is closed when the leader has written it down.
func (j *job) settle(v storage.NodeVolume, o outcome, asked bool) (heard <-chan struct{}) { //nolint:revive // somebody waits for it or not
	now := time.Now()
	report := &skeinv1.CopyReport{Volume: j.key.volume, Generation: v.Generation, Node: j.key.node, Stopped: o.stopped}
	if j.moves(v) {
		report.MoveNs = v.Move.Since.UnixNano()
	}
	if o.Copy.Number > 0 { // after a failure it is the last one
		report.TimeMs, report.Bytes, report.Files = o.Copy.At.UnixMilli(), o.Copy.Bytes, o.Copy.Files
	}
	if o.err == nil {
		report.BytesSent = o.Sent
		j.whole, j.failing, j.tries = true, time.Time{}, 0
		pause := every
		if o.Copy.Files > manyFiles {
			pause = everyMany
		}
		j.due = now.Add(max(pause, min(hookShare*o.hooks, hookMost)))
		if j.moves(v) {
			j.due = now.Add(moveEvery)
		}
		if o.stopped {
			j.stopped = report
		}
		report.Problem = o.problem
		if asked {
			return j.copier.reports.tell(report)
		}
		j.copier.reports.add(report, j.moves(v))
		return nil
	}
	j.tries++
	if j.failing.IsZero() {
		j.failing = now
	}
	j.due = now.Add(j.pause(v, o.err))
	if passes(o.err) && now.Sub(j.failing) < patience {
		return nil
	}
	if errors.Is(o.err, errAbsent) {
		return nil // a Pod that needs it says so
	}
	report.Problem = o.problem
	j.copier.reports.add(report, false)
	return nil
}

// pause is how long to wait after a failure.
func (j *job) pause(v storage.NodeVolume, err error) time.Duration {
	switch {
	case errors.Is(err, errUsed):
		return stoppedRetry // its last Pod takes its time to end
	case errors.Is(err, errAbsent):
		return absent
	case j.moves(v) && v.Move.Stopping: // its Pods wait
		return min(stoppedRetry<<min(j.tries-1, 10), moveEvery)
	case j.moves(v):
		return moveEvery
	case passes(err) && j.tries < 6:
		return absent
	}
	return min(time.Minute<<min(j.tries-1, 4), retryMost)
}
