// Package backupschedule runs the BackupSchedules of the cluster: it starts each backup when it is
// due, retries failures, and records the outcome. It also checks the stored packs once a week. The
// Runner does everything that involves the destination.
package backupschedule

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Runner writes, prunes and checks the backups of a schedule. It must be safe for concurrent use.
// See the functions of package clusterbackup for the results.
type Runner interface {
	DiskInspector
	CreateBackup(ctx context.Context, b *cluster.BackupSchedule) (*clusterbackup.Record, *clusterbackup.Contents, error)
	PruneBackups(ctx context.Context, b *cluster.BackupSchedule, latest string) (*clusterbackup.Pruned, error)
	CheckPacks(ctx context.Context, b *cluster.BackupSchedule, cursor string, limit time.Duration) (clusterbackup.PackCheck, error)
	LastVerification(ctx context.Context, b *cluster.BackupSchedule) (clusterbackup.Verification, error)
}

const (
	firstRetry = time.Minute
	maxRetry   = time.Hour
	// maxSleep limits how long a jump of the wall clock can go unnoticed.
	maxSleep = time.Minute
	// runTimeout bounds one backup. Transfers have their own, much shorter, progress deadlines.
	runTimeout = 24 * time.Hour
)

var errTimeout = errors.New("the backup did not finish within 24 hours")

// A Scheduler runs one backup at a time, for one term.
type Scheduler struct {
	*controller.Term
	runner  Runner
	retries map[types.UID]retry
}

type retry struct {
	failures int
	at       time.Time // on the monotonic clock
}

// New returns a Scheduler.
func New(t *controller.Term, runner Runner) *Scheduler {
	return &Scheduler{Term: t, runner: runner, retries: map[types.UID]retry{}}
}

// Run creates and checks backups until ctx is canceled. The next leader repeats an interrupted
// backup, and continues an interrupted check.
func (s *Scheduler) Run(ctx context.Context) error {
	c := &checker{Scheduler: s, nextPoll: map[types.UID]time.Time{}, nextAttempt: map[types.UID]time.Time{}}
	var group errgroup.Group
	group.Go(func() error { return s.loop(ctx, s.sync) })
	group.Go(func() error { return s.loop(ctx, c.sync) })
	return group.Wait()
}

// loop calls sync for each schedule after every change, and after the duration that sync returns.
func (s *Scheduler) loop(ctx context.Context, sync func(context.Context, state.Key) time.Duration) error {
	watch := s.Store.Changed(state.Selector{Kind: cluster.KindBackupSchedule})
	defer watch.Close()
	for {
		var wake <-chan time.Time // nil while there are no schedules
		if rows := s.Store.List(cluster.KindBackupSchedule, "", ""); len(rows) > 0 {
			sleep := maxSleep
			for _, row := range rows {
				sleep = min(sleep, sync(ctx, row.Key))
			}
			wake = time.After(sleep)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		case <-wake:
		}
	}
}

// sync runs a schedule's backup if it is due, and returns when to check again.
func (s *Scheduler) sync(ctx context.Context, key state.Key) time.Duration {
	row, ok := s.Store.Get(key)
	if !ok || ctx.Err() != nil {
		return maxSleep
	}
	b, err := object.Decode[cluster.BackupSchedule](row)
	var due time.Time
	if err == nil {
		due, err = b.Due(s.Now())
	}
	if err != nil { // skein status reports the schedule as overdue
		s.Log.Warn("invalid backup schedule", "schedule", key.Name, "err", err)
		return maxSleep
	}
	if b.Spec.Paused {
		return maxSleep
	}
	if next, ok := b.Status.Gaps.NextLongPause(b.Status.LastStart.Time); ok && next.Before(due) {
		due = next
	}
	if wait := max(due.Sub(s.Now()), time.Until(s.retries[b.UID].at)); wait > 0 {
		return wait
	}
	runCtx, cancel := s.whileScheduled(ctx, b)
	defer cancel()
	if err := s.backUp(runCtx, b); err != nil && runCtx.Err() == nil {
		failures := s.retries[b.UID].failures
		s.retries[b.UID] = retry{failures: failures + 1, at: time.Now().Add(min(firstRetry<<min(failures, 10), maxRetry))}
		s.Log.Warn("cluster backup failed", "schedule", b.Name, "err", err)
		// The event omits the error, because viewers can read Events and the error may name the
		// destination.
		s.Events.Eventf(controller.AboutObject(b), corev1.EventTypeWarning, "BackupFailed", "the backup failed; run \"skein backup schedules\" to see the error")
		failure := err.Error()
		if err := s.setStatus(ctx, b, func(status *cluster.BackupScheduleStatus) { status.Error = failure }); err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot record a failed backup", "schedule", b.Name, "err", err)
		}
	}
	return 0
}

// whileScheduled returns a context that ends when the schedule is deleted or replaced.
func (s *Scheduler) whileScheduled(ctx context.Context, b *cluster.BackupSchedule) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	watch := s.Store.Changed(state.Selector{Kind: cluster.KindBackupSchedule})
	go func() {
		defer watch.Close()
		defer cancel()
		for {
			if row, ok := s.Store.Get(object.KeyOf(b)); !ok || row.UID != string(b.UID) {
				return
			}
			select {
			case <-ctx.Done():
				return
			case <-watch.C():
			}
		}
	}()
	return ctx, cancel
}

// backUp creates a backup and records it. It removes expired backups only after that has succeeded.
func (s *Scheduler) backUp(ctx context.Context, b *cluster.BackupSchedule) error {
	ctx, cancel := context.WithTimeoutCause(ctx, runTimeout, errTimeout)
	defer cancel()
	if err := s.useDisk(ctx, b); err != nil {
		return err
	}

	start := s.Now()
	record, contents, err := s.runner.CreateBackup(ctx, b)
	if err != nil {
		if cause := context.Cause(ctx); cause != nil {
			return cause
		}
		return err
	}

	gaps := gapsOf(contents, b.Status.Gaps.Busy, s.Now())
	err = s.setStatus(ctx, b, func(status *cluster.BackupScheduleStatus) { s.recordBackup(status, record.ID, start, gaps) })
	if err != nil {
		return fmt.Errorf("record backup %s: %w", record.ID, err)
	}
	delete(s.retries, b.UID)

	about := controller.AboutObject(b)
	if gaps.Incomplete() {
		// The event omits the names, because it is visible in the namespace default.
		s.Events.Eventf(about, corev1.EventTypeWarning, "BackupIncomplete", "created backup %s, which is incomplete; run \"skein backup schedules\" to see what it lacks", record.ID)
	} else {
		s.Events.Eventf(about, corev1.EventTypeNormal, "BackedUp", "created backup %s", record.ID)
	}
	for _, text := range contents.Warnings {
		s.Events.Eventf(about, corev1.EventTypeWarning, "BackupOmitsData", "%s", text)
	}

	if err := s.prune(ctx, b, record.ID); err != nil && ctx.Err() == nil {
		s.Log.Warn("cannot remove expired backups", "schedule", b.Name, "err", err)
		s.Events.Eventf(about, corev1.EventTypeWarning, "BackupPruneFailed", "cannot remove expired backups%s", s.pruneAdvice(err))
	}
	return nil
}

// pruneAdvice completes the Event about a failure to prune. It omits err, which may name the bucket.
func (s *Scheduler) pruneAdvice(err error) string {
	if errors.Is(err, s3bucket.ErrDenied) {
		return ", because the bucket denies access, so it will keep growing; allow the access key to delete objects, " +
			"and protect the backups with versioning and Object Lock instead"
	}
	return "; see the log of node " + s.Name + " for details"
}

// recordBackup makes a backup that has just finished the last one.
func (s *Scheduler) recordBackup(status *cluster.BackupScheduleStatus, id string, start time.Time, gaps cluster.BackupGaps) {
	lastComplete := status.LastCompleteTime()
	status.LastBackup = id
	status.LastStart = controller.Stamp(start)
	status.LastSuccess = controller.Stamp(s.Now())
	status.Error = ""

	status.Gaps = gaps
	if gaps.Incomplete() {
		status.IncompleteRuns++
		status.LastComplete = lastComplete
	} else {
		status.IncompleteRuns = 0
		status.LastComplete = metav1.Time{}
	}
}

// prune removes the expired backups, and records how many of the others are damaged.
func (s *Scheduler) prune(ctx context.Context, b *cluster.BackupSchedule, latest string) error {
	pruned, err := s.runner.PruneBackups(ctx, b, latest)
	if pruned == nil {
		return err
	}
	if len(pruned.Removed) > 0 {
		s.Events.Eventf(controller.AboutObject(b), corev1.EventTypeNormal, "BackupsPruned", "removed %d expired backups", len(pruned.Removed))
	}

	if pruned.Damaged == b.Status.Damaged {
		return err
	}
	return errors.Join(err, s.setStatus(ctx, b, func(status *cluster.BackupScheduleStatus) { status.Damaged = pruned.Damaged }))
}

// setStatus updates the status, unless the schedule was deleted or replaced.
func (s *Scheduler) setStatus(ctx context.Context, b *cluster.BackupSchedule, change func(*cluster.BackupScheduleStatus)) error {
	return s.Step(ctx, object.KeyOf(b), func(ctx context.Context, key state.Key) (time.Duration, error) {
		row, ok := s.Store.Get(key)
		if !ok || row.UID != string(b.UID) {
			return 0, nil
		}
		current, err := object.Decode[cluster.BackupSchedule](row)
		if err != nil {
			return 0, err
		}
		change(&current.Status)
		op, err := object.Put(current, row.Version)
		if err != nil {
			return 0, err
		}
		_, err = s.Commit(ctx, []*logv1.Op{op})
		return 0, err
	})
}
