package backupschedule

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

const (
	// checkStep is how often a check of the packs records its progress for the next leader.
	checkStep        = 5 * time.Minute
	checkStepTimeout = time.Hour
	checkRetry       = 15 * time.Minute

	// verificationPoll is the interval of the one request that finds a new verification.
	verificationPoll = 5 * time.Minute
	// sftpPoll replaces it for an SFTP server, where each poll is a login that may wake the disks.
	sftpPoll            = time.Hour
	verificationTimeout = 30 * time.Second
)

// A checker checks the packs of the schedules, and reports the verifications of their backups. It
// has its own goroutine, so that it never delays a backup.
type checker struct {
	*Scheduler
	// These times are on the monotonic clock.
	nextPoll, nextAttempt map[types.UID]time.Time
}

// sync does the work that is due for a schedule, and returns when to check again.
func (c *checker) sync(ctx context.Context, key state.Key) time.Duration {
	row, ok := c.Store.Get(key)
	if !ok || ctx.Err() != nil {
		return maxSleep
	}
	b, err := object.Decode[cluster.BackupSchedule](row)
	if err != nil || b.Spec.Paused || b.Status.LastBackup == "" {
		return maxSleep
	}
	ctx, cancel := c.whileScheduled(ctx, b)
	defer cancel()

	if !time.Now().Before(c.nextPoll[b.UID]) {
		c.nextPoll[b.UID] = time.Now().Add(pollInterval(b))
		if err := c.pollVerification(ctx, b); err != nil && ctx.Err() == nil {
			c.Log.Debug("cannot read the last verification of a backup", "schedule", b.Name, "err", err)
		}
	}

	now := c.Now()
	if !b.Spec.CheckPacks || now.Before(b.CheckDue(now)) || time.Now().Before(c.nextAttempt[b.UID]) {
		return maxSleep
	}
	if err := c.checkPacks(ctx, b); err != nil && ctx.Err() == nil {
		c.nextAttempt[b.UID] = time.Now().Add(checkRetry)
		c.Log.Warn("cannot check the packs of backups", "schedule", b.Name, "err", err)
	}
	return 0
}

func pollInterval(b *cluster.BackupSchedule) time.Duration {
	if cluster.IsSFTP(b.Spec.Destination) {
		return sftpPoll
	}
	return verificationPoll
}

func (c *checker) pollVerification(ctx context.Context, b *cluster.BackupSchedule) error {
	ctx, cancel := context.WithTimeout(ctx, verificationTimeout)
	defer cancel()
	v, err := c.runner.LastVerification(ctx, b)
	// The time is from the user's clock. One in the future would hide all later verifications.
	if err != nil || !v.Time.After(b.Status.Verified.Time) || v.Time.After(c.Now()) {
		return err
	}
	return c.setStatus(ctx, b, func(status *cluster.BackupScheduleStatus) {
		status.Verified = controller.Stamp(v.Time)
		status.VerifiedBackup = v.Backup
	})
}

// checkPacks runs one step of a check, and records its outcome.
func (c *checker) checkPacks(ctx context.Context, b *cluster.BackupSchedule) error {
	stepCtx, cancel := context.WithTimeout(ctx, checkStepTimeout)
	defer cancel()

	// The check waits for a missing disk, which the next backup reports. It records other errors itself.
	if err := c.useDisk(stepCtx, b); errors.Is(err, clusterbackup.ErrUnmarked) {
		return err
	}
	if now := c.Now(); now.Before(b.CheckDue(now)) { // another disk has arrived
		return nil
	}

	percent := b.Spec.CheckedPercent()
	step, failure := c.runner.CheckPacks(stepCtx, b, b.Status.Check.Cursor, checkStep)
	if ctx.Err() != nil {
		return ctx.Err()
	}

	now := controller.Stamp(c.Now())
	err := c.setStatus(ctx, b, func(status *cluster.BackupScheduleStatus) {
		if status.Disk.ID != b.Status.Disk.ID {
			return
		}

		status.Check.Cursor = step.Cursor
		if failure != nil {
			status.Check.Error = failure.Error()
			return
		}

		status.Check.Error = ""
		status.Damaged = step.Damaged
		if step.Done {
			status.Check.Finished = now
			status.Check.Offset = (b.Status.Check.Offset + percent) % 100
			status.Check.Due = metav1.NewTime(now.Add(cluster.PackCheckInterval))
		}
	})
	if failure != nil {
		return failure
	}
	if err == nil && step.Done {
		c.reportCheck(b, step.Damaged)
	}
	return err
}

func (c *checker) reportCheck(b *cluster.BackupSchedule, damaged int) {
	about := controller.AboutObject(b)
	if damaged > 0 {
		c.Events.Eventf(about, corev1.EventTypeWarning, "BackupsDamaged", "checked the packs: %s", cluster.DescribeDamaged(damaged))
		return
	}
	c.Events.Eventf(about, corev1.EventTypeNormal, "BackupsChecked", "the checked packs match their checksums")
}
