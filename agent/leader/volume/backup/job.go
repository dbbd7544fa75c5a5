package backup

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A job is the backup of a group, or the verification of one claim's newest backup.
type job struct {
	group  *object.BackupGroup
	node   string
	verify bool

	due    time.Time // zero for a backup that only replaces a damaged one
	missed int       // number of scheduled times before due that had no backup

	started time.Time
	// err may be set before the job starts. While the job runs, only its goroutine uses err.
	err error
}

// first returns the member for which the job was created.
func (j *job) first() *object.BackupMember { return j.group.Members[0] }

func (j *job) tasks() []task {
	var tasks []task
	for _, member := range j.group.Members {
		tasks = append(tasks, task{volume: member.Volume.Name, verify: j.verify})
	}
	return tasks
}

// run executes a job and records its result.
func (s *Scheduler) run(ctx context.Context, job *job) {
	var change object.BackupChange
	if job.verify {
		change = s.verify(ctx, job)
	} else {
		change = s.backUp(ctx, job)
	}
	if ctx.Err() != nil {
		return
	}

	err := s.record(ctx, job.group.Members, change)
	if err != nil && ctx.Err() == nil {
		s.term.Log.Warn("cannot record the result of a backup",
			"volume", job.first().Volume.Name, "err", err)
	}
}

// backUp runs a backup, sets job.err, and returns the change that records the result.
func (s *Scheduler) backUp(ctx context.Context, job *job) object.BackupChange {
	response, err := s.requestBackup(ctx, job)
	job.err = err
	if err != nil {
		return func(_ int, status *backup.Status) []backup.Event {
			return status.Failed(err, s.term.Now())
		}
	}

	responses := job.group.Responses(response)
	return func(member int, status *backup.Status) []backup.Event {
		if !job.due.IsZero() {
			status.Due = job.due
			status.Overdue = time.Time{}
		}

		var events []backup.Event
		if job.missed > 0 {
			text := fmt.Sprintf("%d scheduled backups were missed", job.missed)
			events = append(events, backup.Warning("BackupMissed", text))
		}
		storedEvents := status.Stored(responses[member])
		return append(events, storedEvents...)
	}
}

func (s *Scheduler) requestBackup(ctx context.Context, job *job) (*skeinv1.StoreVolumeResponse, error) {
	if job.err != nil {
		return nil, job.err
	}

	req, err := job.group.Request(s.term.Store, s.term.Sealer, job.due)
	if err != nil {
		return nil, err
	}
	if job.due.IsZero() {
		req.Id = backup.ID(s.term.Now())
		req.OnDemand = true
	}
	return s.runner.RunBackup(ctx, job.node, req)
}

// verify runs a verification, sets job.err, and returns the change that records the result.
func (s *Scheduler) verify(ctx context.Context, job *job) object.BackupChange {
	claim := job.first().Claim
	response, err := s.runner.VerifyBackup(ctx, claim.Namespace, claim.Name)
	job.err = err

	return func(_ int, status *backup.Status) []backup.Event {
		if err != nil {
			return status.CheckFailed(err)
		}
		return status.Checked(response, s.term.Now())
	}
}
