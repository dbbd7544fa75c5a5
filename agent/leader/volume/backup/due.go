package backup

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
)

// replaceAfter is the delay between a failed verification and the full backup that replaces the
// damaged one. The delay lets Prometheus scrape the failure, and limits the rate of full backups
// to a target that keeps damaging them.
const replaceAfter = time.Minute

// A claimState holds a claim's backup state and settings.
type claimState struct {
	member  *object.BackupMember
	plan    *backup.Plan // nil if there is none
	planErr error        // set if the settings are invalid
}

// scheduled reports whether a claim needs backup attempts. Invalid settings count as a schedule,
// because the failed attempts report them.
func (c *claimState) scheduled() bool {
	if c.planErr != nil {
		return true
	}
	return c.plan != nil && c.plan.Schedule != nil
}

func (c *claimState) backupTask() task { return task{volume: c.member.Volume.Name} }

func (c *claimState) verifyTask() task { return task{volume: c.member.Volume.Name, verify: true} }

// newJob returns a job for the claim alone.
func (c *claimState) newJob() *job {
	return &job{
		node:  storage.VolumeNode(c.member.Volume),
		group: &object.BackupGroup{Members: []*object.BackupMember{c.member}},
	}
}

// readClaim returns nil if the claim has no data to back up.
func (s *Scheduler) readClaim(key state.Key) (*claimState, error) {
	member, err := object.BackupMemberOf(s.term.Store, key.Namespace, key.Name)
	if err != nil {
		return nil, err
	}
	if member == nil || !member.HasData() {
		return nil, nil
	}

	plan, planErr := object.BackupPlanOf(s.term.Store, key.Namespace, key.Name)
	if plan != nil && plan.Paused {
		plan.Schedule = nil
		plan.Verify = nil
	}
	return &claimState{member: member, plan: plan, planErr: planErr}, nil
}

// dueJob returns the job to start for a claim, or nil. A backup takes precedence over a
// verification, even while the backup cannot start.
func (s *Scheduler) dueJob(claim *claimState) *job {
	now := s.term.Now()
	if s.busy(claim.backupTask()) {
		return nil
	}

	job := claim.newJob()
	if claim.scheduled() {
		status := &claim.member.Status
		if claim.planErr == nil {
			job.due, _, job.missed = claim.plan.Due(status.Due, now)
		}

		replaceDamaged := status.Damage != "" && now.Sub(status.DamagedAt).Abs() >= replaceAfter
		if claim.planErr != nil || replaceDamaged || !job.due.IsZero() {
			return s.prepareBackup(job, claim, now)
		}
	}

	if !s.verificationDue(claim, now) {
		return nil
	}
	job.verify = true
	return job
}

func (s *Scheduler) verificationDue(claim *claimState, now time.Time) bool {
	if claim.plan == nil || !claim.plan.VerifyDue(&claim.member.Status, now) {
		return false
	}
	return !s.busy(claim.verifyTask()) && !s.attempts[claim.verifyTask()].backingOff()
}

// prepareBackup extends the backup of a claim to its group. It returns nil if the claim is backing
// off or a member is busy. A job that cannot succeed is returned with its error set, so that the
// failure is recorded like any other.
func (s *Scheduler) prepareBackup(job *job, claim *claimState, now time.Time) *job {
	// The backoff ends early when the next scheduled time arrives. That does not apply to the first
	// backup, which is always due.
	last := s.attempts[claim.backupTask()]
	isFirst := claim.member.Status.Due.IsZero()
	nextTimeArrived := !isFirst && job.due.After(last.due)
	if last.backingOff() && !nextTimeArrived {
		return nil
	}

	if claim.planErr != nil {
		job.err = claim.planErr
		return job
	}
	group, err := object.BackupGroupOf(s.term.Store, claim.member)
	if err != nil {
		job.err = err
		return job
	}

	job.group = group
	if slices.ContainsFunc(job.tasks(), s.busy) {
		return nil
	}

	// One backup serves all members that are due.
	for _, member := range group.Members[1:] {
		plan, err := object.BackupPlanOf(s.term.Store, member.Claim.Namespace, member.Claim.Name)
		if err != nil || plan == nil {
			continue // an invalid plan fails the request later
		}
		if due, _, _ := plan.Due(member.Status.Due, now); due.After(job.due) {
			job.due = due
		}
	}
	return job
}
