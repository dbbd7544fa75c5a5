package backup

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
)

// A job is the backup of a group, or the verification of one claim's newest backup.
type job struct {
	group   *object.BackupGroup
	node    string
	verify  bool
	due     time.Time // zero for a backup that only replaces a damaged chain
	missed  int       // number of scheduled times before due that had no backup
	started time.Time
	err     error // may be set before the job starts
}

func (j *job) tasks() (tasks []task) {
	for _, m := range j.group.Members {
		tasks = append(tasks, task{volume: m.Volume.Name, verify: j.verify})
	}
	return tasks
}

// run executes a job and records its result.
func (s *Scheduler) run(ctx context.Context, j *job) {
	execute := s.backUp
	if j.verify {
		execute = s.verify
	}
	change := execute(ctx, j)
	if ctx.Err() != nil {
		return
	}
	if err := s.record(ctx, j.group.Members, change); err != nil && ctx.Err() == nil {
		s.Log.Warn("cannot record the result of a backup", "volume", j.group.Members[0].Volume.Name, "err", err)
	}
}

func (s *Scheduler) backUp(ctx context.Context, j *job) object.BackupChange {
	fail := func(err error) object.BackupChange {
		j.err = err
		return func(_ int, status *backup.Status) []backup.Event { return status.Failed(err, s.Now()) }
	}
	if j.err != nil {
		return fail(j.err)
	}
	req, err := j.group.Request(s.Store, s.Sealer, j.due)
	if err != nil {
		return fail(err)
	}
	if j.due.IsZero() {
		req.Id = backup.ID(s.Now())
		req.OnDemand = true
	}
	out, err := s.runner.RunBackup(ctx, j.node, req)
	if err != nil {
		return fail(err)
	}
	responses := j.group.Responses(out)
	return func(i int, status *backup.Status) (events []backup.Event) {
		if !j.due.IsZero() {
			status.Due = j.due
			status.Overdue = time.Time{}
		}
		if j.missed > 0 {
			events = append(events, backup.Warning("BackupMissed", fmt.Sprintf("%d scheduled backups were missed", j.missed)))
		}
		return append(events, status.Stored(responses[i])...)
	}
}

func (s *Scheduler) verify(ctx context.Context, j *job) object.BackupChange {
	claim := j.group.Members[0].Claim
	out, err := s.runner.VerifyBackup(ctx, claim.Namespace, claim.Name)
	j.err = err
	return func(_ int, status *backup.Status) []backup.Event {
		if err != nil {
			return status.CheckFailed(err)
		}
		return status.Checked(out, s.Now())
	}
}

// record changes the status of the members in one transaction, and emits the events.
func (s *Scheduler) record(ctx context.Context, members []*object.BackupMember, change object.BackupChange) error {
	return s.Step(ctx, object.KeyOf(members[0].Claim), func(ctx context.Context, _ state.Key) (time.Duration, error) {
		release, err := s.TakeTurn(ctx)
		if err != nil {
			return 0, err
		}
		defer release()
		ops, events, err := object.UpdateBackupStatus(s.Store, s.Format(), members, s.Now(), change)
		if err != nil {
			return 0, err
		}
		if _, err := s.Commit(ctx, ops); err != nil {
			return 0, err
		}
		for i, m := range members {
			for _, e := range events[i] {
				s.Events.Add(controller.NewEvent(controller.AboutObject(m.Claim), e.Type, e.Reason, e.Message))
			}
		}
		return 0, nil
	})
}
