// Package backup schedules the backups of volumes and their verification, and records the results.
// The nodes create and verify the backups, and agent/object/storage/backup parses the settings.
package backup

import (
	"context"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Runner creates and verifies backups on nodes. Its errors are shown to users.
type Runner interface {
	// RunBackup backs up volumes on a node. It is idempotent. The response has an entry for each
	// volume in req.Others.
	RunBackup(ctx context.Context, node string, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error)
	// VerifyBackup verifies the newest backup of a claim.
	VerifyBackup(ctx context.Context, namespace, claim string) (*skeinv1.VerifyBackupResponse, error)
}

const syncInterval = 20 * time.Second

// The delay before a failed task is retried doubles with each failure.
const (
	firstRetry   = time.Minute
	maxRetry     = time.Hour
	maxDoublings = 10 // enough to reach maxRetry, and few enough not to overflow
)

// A node normally runs one job at a time, because each job needs disk space and CPU. Once all of a
// node's jobs have run for slowAfter, the node gets another, so that a slow backup target does not
// block other volumes.
const (
	slowAfter      = time.Minute
	maxJobsPerNode = 3
)

// A Scheduler starts backups and verifications when they are due.
type Scheduler struct {
	term   *controller.Term
	runner Runner

	// Only Run's goroutine uses the remaining fields.

	running  []*job
	waiting  []*job // due, but their nodes are busy
	attempts map[task]attempt
	// finished holds the tasks that finished since the last sync. They do not run again before the
	// next sync, so that a result that cannot be recorded does not cause a busy loop.
	finished map[task]bool
	// firstDue records when this leader first saw that a volume needs its first backup.
	firstDue map[string]time.Time
}

// A task is the backup or the verification of one volume.
type task struct {
	volume string
	verify bool
}

// An attempt is the last run of a task in this term.
type attempt struct {
	started time.Time
	due     time.Time

	// Both are zero after a success.
	failures int // consecutive failures
	retryAt  time.Time
}

func (a attempt) backingOff() bool { return time.Now().Before(a.retryAt) }

// New returns a scheduler for one term.
func New(term *controller.Term, runner Runner) *Scheduler {
	return &Scheduler{
		term:     term,
		runner:   runner,
		attempts: map[task]attempt{},
		finished: map[task]bool{},
		firstDue: map[string]time.Time{},
	}
}

// Run schedules jobs until ctx is canceled. Canceling ctx also cancels running jobs, and the next
// leader repeats them.
func (s *Scheduler) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()

	ticker := time.NewTicker(syncInterval)
	defer ticker.Stop()

	done := make(chan *job)
	s.sync(ctx)
	for {
		started := s.dispatch()
		for _, job := range started {
			wg.Go(func() {
				s.run(ctx, job)
				select {
				case done <- job:
				case <-ctx.Done():
				}
			})
		}

		select {
		case <-ctx.Done():
			return nil
		case job := <-done:
			s.finish(job)
		case <-ticker.C:
			s.sync(ctx)
		}
	}
}

// sync updates the status of all claims and queues the jobs that are due.
func (s *Scheduler) sync(ctx context.Context) {
	clear(s.finished)
	s.waiting = nil
	for _, row := range s.term.Store.List(object.KindPersistentVolumeClaim, "", "") {
		err := s.syncClaim(ctx, row.Key)
		if err != nil && ctx.Err() == nil {
			s.term.Log.Warn("cannot update the backup status",
				"claim", row.Key.Namespace+"/"+row.Key.Name, "err", err)
		}
	}

	// Start with the task that has waited longest, so that a failing task cannot starve others.
	lastStarted := func(j *job) time.Time { return s.attempts[j.tasks()[0]].started }
	slices.SortStableFunc(s.waiting, func(a, b *job) int {
		return lastStarted(a).Compare(lastStarted(b))
	})

	s.forgetDeletedVolumes()
}

func (s *Scheduler) syncClaim(ctx context.Context, key state.Key) error {
	claim, err := s.readClaim(key)
	if err != nil || claim == nil {
		return err
	}

	if job := s.dueJob(claim); job != nil {
		s.waiting = append(s.waiting, job)
	}
	return s.updateStatus(ctx, claim)
}

func (s *Scheduler) forgetDeletedVolumes() {
	for task := range s.attempts {
		key := state.Key{Kind: object.KindPersistentVolume, Name: task.volume}
		if _, exists := s.term.Store.Get(key); !exists {
			delete(s.attempts, task)
			delete(s.firstDue, task.volume)
		}
	}
}

// dispatch moves waiting jobs to running while their nodes have capacity, and returns them.
func (s *Scheduler) dispatch() []*job {
	var started, stillWaiting []*job
	for _, queued := range s.waiting {
		if !s.hasRoom(queued.node) {
			stillWaiting = append(stillWaiting, queued)
			continue
		}

		// While the job waited, the claim may have changed or been backed up with its group.
		claim, _ := s.readClaim(object.KeyOf(queued.first().Claim)) // the next sync logs an error
		if claim == nil {
			continue
		}
		job := s.dueJob(claim)
		if job == nil || s.awaitsTrial(job) {
			continue
		}

		job.started = time.Now()
		s.running = append(s.running, job)
		started = append(started, job)
	}

	s.waiting = stillWaiting
	return started
}

// awaitsTrial reports whether a backup stays due until a trial has ended, and records an Event if so.
// During a stuck trial, the backup fails instead.
func (s *Scheduler) awaitsTrial(job *job) bool {
	if job.verify {
		return false
	}
	for _, member := range job.group.Members {
		if t := projectop.TrialOfClaim(s.term.Store, member.Claim.Namespace, member.Claim.Name); t.Running() {
			s.term.Events.Eventf(controller.AboutObject(member.Claim), corev1.EventTypeNormal, "BackupWaits", "the backup waits, because %s", t.Reason())
			return true
		}
	}
	return false
}

// hasRoom reports whether a node may start another job.
func (s *Scheduler) hasRoom(node string) bool {
	count := 0
	for _, job := range s.running {
		if job.node != node {
			continue
		}
		if time.Since(job.started) < slowAfter {
			return false
		}
		count++
	}
	return count < maxJobsPerNode
}

// busy reports whether a task is running or has just finished.
func (s *Scheduler) busy(t task) bool {
	if s.finished[t] {
		return true
	}
	return slices.ContainsFunc(s.running, func(j *job) bool { return slices.Contains(j.tasks(), t) })
}

// finish records the attempt of a job that has returned.
func (s *Scheduler) finish(done *job) {
	s.running = slices.DeleteFunc(s.running, func(other *job) bool { return other == done })

	for _, doneTask := range done.tasks() {
		result := attempt{started: done.started, due: done.due}
		switch {
		case done.err != nil:
			result.failures = s.attempts[doneTask].failures + 1
			result.retryAt = time.Now().Add(retryDelay(result.failures))
		case !doneTask.verify:
			// The backup target works, so retry a failed verification now.
			delete(s.attempts, task{volume: doneTask.volume, verify: true})
		}

		s.attempts[doneTask] = result
		s.finished[doneTask] = true
	}
}

func retryDelay(failures int) time.Duration {
	doublings := min(failures-1, maxDoublings)
	return min(firstRetry<<doublings, maxRetry)
}
