// Package backup schedules the backups of volumes and their verification, and records the results.
// The nodes create and verify the backups, and agent/object/storage/backup parses the settings.
package backup

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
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

const (
	syncInterval = 20 * time.Second
	firstRetry   = time.Minute
	maxRetry     = time.Hour
	// A node normally runs one job at a time, because each job needs disk space and CPU. Once all
	// of a node's jobs have run for slowAfter, the node gets another, so that a slow backup target
	// does not block other volumes.
	slowAfter      = time.Minute
	maxJobsPerNode = 3
)

// A Scheduler starts backups and verifications when they are due. Only Run's goroutine uses its
// fields.
type Scheduler struct {
	*controller.Term
	runner Runner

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
	started  time.Time
	due      time.Time
	failures int // consecutive failures
	retryAt  time.Time
}

// New returns a scheduler for one term.
func New(t *controller.Term, runner Runner) *Scheduler {
	return &Scheduler{Term: t, runner: runner, attempts: map[task]attempt{}, finished: map[task]bool{}, firstDue: map[string]time.Time{}}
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
		for _, j := range s.dispatch() {
			wg.Go(func() {
				s.run(ctx, j)
				select {
				case done <- j:
				case <-ctx.Done():
				}
			})
		}
		select {
		case <-ctx.Done():
			return nil
		case j := <-done:
			s.finish(j)
		case <-ticker.C:
			s.sync(ctx)
		}
	}
}

// sync updates the status of all claims and queues the jobs that are due.
func (s *Scheduler) sync(ctx context.Context) {
	if s.Format() < storage.FormatVolumeCopies { // an older build may become the leader
		return
	}
	clear(s.finished)
	s.waiting = nil
	for _, row := range s.Store.List(object.KindPersistentVolumeClaim, "", "") {
		c, err := s.read(row.Key)
		if c != nil {
			if j := s.dueJob(c); j != nil {
				s.waiting = append(s.waiting, j)
			}
			err = s.updateStatus(ctx, c)
		}
		if err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot update the backup status", "claim", row.Key.Namespace+"/"+row.Key.Name, "err", err)
		}
	}
	// Start with the task that has waited longest, so that a failing task cannot starve others.
	slices.SortStableFunc(s.waiting, func(a, b *job) int {
		return s.attempts[a.tasks()[0]].started.Compare(s.attempts[b.tasks()[0]].started)
	})
	exists := func(volume string) bool {
		_, ok := s.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: volume})
		return ok
	}
	for t := range s.attempts {
		if !exists(t.volume) {
			delete(s.attempts, t)
			delete(s.firstDue, t.volume)
		}
	}
}

// dispatch moves waiting jobs to running while their nodes have capacity, and returns them.
func (s *Scheduler) dispatch() (started []*job) {
	var left []*job
	for _, j := range s.waiting {
		if !s.hasRoom(j.node) {
			left = append(left, j)
			continue
		}
		// While the job waited, the claim may have changed or been backed up with its group.
		c, _ := s.read(object.KeyOf(j.group.Members[0].Claim)) // the next sync logs an error
		if c == nil {
			continue
		}

		j = s.dueJob(c)
		if j != nil {
			j.started = time.Now()
			s.running = append(s.running, j)
			started = append(started, j)
		}
	}
	s.waiting = left
	return started
}

func (s *Scheduler) hasRoom(node string) bool {
	count := 0
	for _, j := range s.running {
		if j.node != node {
			continue
		}

		count++
		if count == maxJobsPerNode || time.Since(j.started) < slowAfter {
			return false
		}
	}
	return true
}

// busy reports whether a task is running or has just finished.
func (s *Scheduler) busy(t task) bool {
	return s.finished[t] || slices.ContainsFunc(s.running, func(j *job) bool { return slices.Contains(j.tasks(), t) })
}

func (s *Scheduler) finish(j *job) {
	s.running = slices.DeleteFunc(s.running, func(other *job) bool { return other == j })
	for _, t := range j.tasks() {
		a := attempt{started: j.started, due: j.due}
		if j.err != nil {
			a.failures = s.attempts[t].failures + 1
			a.retryAt = time.Now().Add(min(firstRetry<<min(a.failures-1, 10), maxRetry))
		} else if !t.verify { // the backup target works, so retry a failed verification now
			delete(s.attempts, task{volume: t.volume, verify: true})
		}
		s.attempts[t] = a
		s.finished[t] = true
	}
}
