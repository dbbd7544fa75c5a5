package backup

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
)

// updateStatus reports an overdue backup, and drops problems that no longer apply.
func (s *Scheduler) updateStatus(ctx context.Context, claim *claimState) error {
	if claim.planErr != nil {
		return nil //nolint:nilerr // the backup attempt reports invalid settings
	}
	if !claim.scheduled() {
		delete(s.attempts, claim.backupTask())
	}

	now := s.term.Now()
	change := func(_ int, status *backup.Status) []backup.Event {
		return s.refreshStatus(claim, status, now)
	}

	// Try the change on copies first, so that an unchanged claim does not wait for the turn.
	member := claim.member
	newStatus := member.Status
	newClaim := member.Claim.DeepCopy()
	s.refreshStatus(claim, &newStatus, now)
	newStatus.SetCondition(newClaim, now)

	// Compare the claim's condition too. A restore gives the claim a volume with an empty status,
	// which leaves the condition stale.
	if newStatus == member.Status && conditionMessage(newClaim) == conditionMessage(member.Claim) {
		return nil
	}
	return s.record(ctx, []*object.BackupMember{member}, change)
}

// refreshStatus updates a status for the claim's current plan and the time. It returns an event if
// a backup has become overdue.
func (s *Scheduler) refreshStatus(claim *claimState, status *backup.Status, now time.Time) []backup.Event {
	status.Follow(claim.plan)

	wasOverdue := !status.Overdue.IsZero()
	status.Overdue = s.overdue(claim, status, now)
	if wasOverdue || status.Overdue.IsZero() {
		return nil
	}

	text := "the backup that was due at " + status.Overdue.Format(time.RFC3339) + " has not finished"
	return []backup.Event{backup.Warning("BackupOverdue", text)}
}

// overdue returns the due time of a backup that should have finished by now, or the zero time.
func (s *Scheduler) overdue(claim *claimState, status *backup.Status, now time.Time) time.Time {
	due := s.nextDue(claim, status, now)
	if due.IsZero() || !claim.plan.Overdue(due, now) {
		return time.Time{}
	}
	return due
}

// nextDue returns when a claim's next backup is or was due, or the zero time if it has no schedule.
// It maintains s.firstDue.
func (s *Scheduler) nextDue(claim *claimState, status *backup.Status, now time.Time) time.Time {
	volume := claim.member.Volume.Name
	if !claim.scheduled() {
		delete(s.firstDue, volume)
		return time.Time{}
	}
	if !status.Due.IsZero() {
		delete(s.firstDue, volume)
		return claim.plan.Schedule.Next(status.Due)
	}

	// The first backup is due as soon as a leader sees the schedule.
	if !status.Overdue.IsZero() {
		return status.Overdue
	}
	if s.firstDue[volume].IsZero() {
		s.firstDue[volume] = now.UTC().Truncate(time.Second)
	}
	return s.firstDue[volume]
}

// conditionMessage returns the message of a claim's BackedUp condition.
func conditionMessage(claim *corev1.PersistentVolumeClaim) string {
	for _, condition := range claim.Status.Conditions {
		if condition.Type == backup.BackedUp {
			return condition.Message
		}
	}
	return ""
}

// record changes the status of the members in one transaction, and emits the events.
func (s *Scheduler) record(ctx context.Context, members []*object.BackupMember, change object.BackupChange) error {
	key := object.KeyOf(members[0].Claim)
	return s.term.Step(ctx, key, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		return 0, s.commitStatus(ctx, members, change)
	})
}

func (s *Scheduler) commitStatus(
	ctx context.Context,
	members []*object.BackupMember,
	change object.BackupChange,
) error {
	release, err := s.term.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()

	now := s.term.Now()
	ops, events, err := object.UpdateBackupStatus(s.term.Store, members, now, change)
	if err != nil {
		return err
	}
	if _, err := s.term.Commit(ctx, ops); err != nil {
		return err
	}

	for i, member := range members {
		about := controller.AboutObject(member.Claim)
		for _, event := range events[i] {
			s.term.Events.Add(controller.NewEvent(about, event.Type, event.Reason, event.Message))
		}
	}
	return nil
}
