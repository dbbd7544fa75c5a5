package backup

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
)

// replaceAfter is the delay between a failed verification and the full backup that replaces the
// damaged chain. The delay lets Prometheus scrape the failure, and limits the rate of full backups
// to a target that keeps damaging them.
const replaceAfter = time.Minute

// A claim holds a claim's backup state and settings.
type claim struct {
	*object.BackupMember
	plan    *backup.Plan // nil if there is none
	invalid error        // set if the settings are invalid
}

func (c *claim) scheduled() bool { return c.invalid != nil || c.plan != nil && c.plan.Schedule != nil }

// read returns nil if the claim has no data to back up.
func (s *Scheduler) read(key state.Key) (*claim, error) {
	m, err := object.BackupMemberOf(s.Store, key.Namespace, key.Name)
	if err != nil || m == nil || !m.HasData() {
		return nil, err
	}
	c := &claim{BackupMember: m}
	c.plan, c.invalid = object.BackupPlanOf(s.Store, key.Namespace, key.Name)
	return c, nil
}

// dueJob returns the job to start for a claim, or nil. A backup takes precedence over a verification.
func (s *Scheduler) dueJob(c *claim) *job {
	now := s.Now()
	backupTask := task{volume: c.Volume.Name}
	if s.busy(backupTask) {
		return nil
	}
	j := &job{node: storage.VolumeNode(c.Volume), group: &object.BackupGroup{Members: []*object.BackupMember{c.BackupMember}}}
	if c.scheduled() {
		replace := c.Status.Damage != "" && now.Sub(c.Status.DamagedAt).Abs() >= replaceAfter
		if c.invalid == nil {
			j.due, _, j.missed = c.plan.Due(c.Status.Due, now)
		}
		if c.invalid != nil || replace || !j.due.IsZero() {
			// The backoff ends early when the next scheduled time arrives. That does not apply to
			// the first backup, which is always due.
			last := s.attempts[backupTask]
			if time.Now().Before(last.retryAt) && (!j.due.After(last.due) || c.Status.Due.IsZero()) {
				return nil
			}
			return s.addGroup(j, c, now)
		}
	}
	verifyTask := task{volume: c.Volume.Name, verify: true}
	if c.plan == nil || !c.plan.VerifyDue(&c.Status, now) || s.busy(verifyTask) || time.Now().Before(s.attempts[verifyTask].retryAt) {
		return nil
	}
	j.verify = true
	return j
}

// addGroup extends the backup of a claim to its group. It returns nil if a member is busy.
func (s *Scheduler) addGroup(j *job, c *claim, now time.Time) *job {
	j.err = c.invalid
	if j.err != nil {
		return j
	}
	group, err := object.BackupGroupOf(s.Store, c.BackupMember)
	j.err = err
	if err != nil {
		return j
	}
	j.group = group
	if slices.ContainsFunc(j.tasks(), s.busy) {
		return nil
	}
	// One backup serves all members that are due. An invalid plan fails the request later.
	for _, m := range group.Members[1:] {
		if plan, err := object.BackupPlanOf(s.Store, m.Claim.Namespace, m.Claim.Name); err == nil && plan != nil {
			if due, _, _ := plan.Due(m.Status.Due, now); due.After(j.due) {
				j.due = due
			}
		}
	}
	return j
}

// updateStatus reports an overdue backup, and drops problems that no longer apply.
func (s *Scheduler) updateStatus(ctx context.Context, c *claim) error {
	if c.invalid != nil {
		return nil //nolint:nilerr // the backup attempt reports invalid settings
	}
	if !c.scheduled() {
		delete(s.attempts, task{volume: c.Volume.Name})
	}
	now := s.Now()
	change := func(_ int, status *backup.Status) []backup.Event {
		status.Follow(c.plan)
		wasOverdue := !status.Overdue.IsZero()
		status.Overdue = s.overdue(c, status, now)
		if wasOverdue || status.Overdue.IsZero() {
			return nil
		}
		return []backup.Event{backup.Warning("BackupOverdue", "the backup that was due at "+status.Overdue.Format(time.RFC3339)+" has not finished")}
	}
	// Compare the claim's condition too. A restore gives the claim a volume with an empty status,
	// which leaves the condition stale.
	status := c.Status
	updated := c.Claim.DeepCopy()
	change(0, &status)
	status.SetCondition(updated, now)
	if status == c.Status && conditionMessage(updated) == conditionMessage(c.Claim) {
		return nil
	}
	return s.record(ctx, []*object.BackupMember{c.BackupMember}, change)
}

// overdue returns the due time of a backup that should have finished by now, or the zero time.
func (s *Scheduler) overdue(c *claim, status *backup.Status, now time.Time) time.Time {
	if !c.scheduled() || !status.Due.IsZero() {
		delete(s.firstDue, c.Volume.Name)
	}
	var due time.Time
	switch {
	case !c.scheduled():
	case !status.Due.IsZero():
		due = c.plan.Schedule.Next(status.Due)
	case !status.Overdue.IsZero():
		due = status.Overdue
	default:
		due = s.firstDue[c.Volume.Name]
		if due.IsZero() {
			due = now.UTC().Truncate(time.Second)
			s.firstDue[c.Volume.Name] = due
		}
	}
	if due.IsZero() || !c.plan.Overdue(due, now) {
		return time.Time{}
	}
	return due
}

// conditionMessage returns the message of a claim's BackedUp condition.
func conditionMessage(c *corev1.PersistentVolumeClaim) string {
	for _, condition := range c.Status.Conditions {
		if condition.Type == backup.BackedUp {
			return condition.Message
		}
	}
	return ""
}
