package cluster

import (
	"errors"
	"fmt"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schedule"
)

const (
	// KindBackupSchedule is the name of the kind BackupSchedule.
	KindBackupSchedule = "BackupSchedule"
)

// BackupScheduleKind describes BackupSchedules.
func BackupScheduleKind() *kind.Kind {
	k := internalKind(KindBackupSchedule, "")
	return kind.New(k, kind.Parts[BackupSchedule]{})
}

// A BackupSchedule makes the leader back up the cluster, or one namespace.
type BackupSchedule struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              BackupScheduleSpec   `json:"spec"`
	Status            BackupScheduleStatus `json:"status,omitzero"`
}

// BackupScheduleSpec defines the scope, schedule and destination of the backups.
type BackupScheduleSpec struct {
	Destination string          `json:"destination"` // a path on Node, sftp://USER@HOST/PATH or s3://BUCKET/PREFIX
	Node        string          `json:"node,omitempty"`
	Namespace   string          `json:"namespace,omitempty"` // empty for the whole cluster
	Schedule    string          `json:"schedule"`            // see ParseBackupSchedule
	Keep        metav1.Duration `json:"keep"`
	Endpoint    string          `json:"endpoint,omitempty"`
	Region      string          `json:"region,omitempty"`
	// Incremental is false in the schedules for which releases up to 0.7.0 wrote full backups. Those start
	// a new set of packs each week, because their buckets may expire or lock files by age.
	Incremental bool `json:"incremental,omitempty"`
	// Paused is set by a restore, because the original cluster may still use the destination.
	Paused bool `json:"paused,omitempty"`
	// SealedKeys holds the destination's credentials and the backup key, sealed like a Secret's values.
	SealedKeys []byte `json:"sealedKeys"`

	// Exclude has the patterns of the host's files that the backups leave out; see package exclude.
	Exclude []string `json:"exclude,omitempty"`

	Retention BackupRetention `json:"retention,omitzero"`
	// CheckPacks enables the weekly PackCheck. The schedules of release 0.4.0 lack it, so that an
	// upgrade does not start downloads that the user pays for.
	CheckPacks bool `json:"checkPacks,omitempty"`
	// CheckPercent is the share of the packs that each check reads, if the user has chosen one.
	CheckPercent *int `json:"checkPercent,omitempty"`
	// PassphraseFile is a path on the computer that created the schedule. It only completes the commands
	// that restore a damaged file, and may be empty.
	PassphraseFile string `json:"passphraseFile,omitempty"`
}

// BackupRetention keeps some backups for longer than BackupScheduleSpec.Keep.
type BackupRetention struct {
	// These tiers are how long the first backup of each hour, day and month is kept.
	Hourly  metav1.Duration `json:"hourly,omitzero"`
	Daily   metav1.Duration `json:"daily,omitzero"`
	Monthly metav1.Duration `json:"monthly,omitzero"`
	// Min is the number of newest backups that are kept at any age. Zero means the default.
	Min int `json:"min,omitempty"`
}

// BackupScheduleStatus holds the outcome of recent attempts.
type BackupScheduleStatus struct {
	LastBackup string `json:"lastBackup,omitempty"` // ID of the last backup, which may be incomplete
	// LastStart and LastSuccess are when that backup started and completed.
	LastStart   metav1.Time `json:"lastStart,omitzero"`
	LastSuccess metav1.Time `json:"lastSuccess,omitzero"`
	// Error is the error of the last attempt. It can contain the bucket's name, so only
	// administrators may see it.
	Error string `json:"error,omitempty"`

	Gaps BackupGaps `json:"gaps,omitzero"` // of LastBackup
	// IncompleteRuns is the number of backups since the last complete one, and LastComplete is the
	// LastSuccess of that backup. Both are zero unless LastBackup is incomplete.
	IncompleteRuns int         `json:"incompleteRuns,omitempty"`
	LastComplete   metav1.Time `json:"lastComplete,omitzero"`

	// Disk is the disk that was last seen at the destination. Damaged and Check describe its backups.
	Disk        BackupDisk   `json:"disk,omitzero"`
	AbsentDisks []AbsentDisk `json:"absentDisks,omitempty"`

	Damaged int       `json:"damaged,omitempty"` // the number of stored backups that are known to be damaged
	Check   PackCheck `json:"check,omitzero"`
	// Verified is when a user last decrypted and checked a backup, which was VerifiedBackup.
	Verified       metav1.Time `json:"verified,omitzero"`
	VerifiedBackup string      `json:"verifiedBackup,omitempty"`
}

// LastCompleteTime returns when the last complete backup finished, or zero if there is none.
func (s *BackupScheduleStatus) LastCompleteTime() metav1.Time {
	if s.Gaps.Incomplete() {
		return s.LastComplete
	}
	return s.LastSuccess
}

// ParseBackupSchedule parses a cron schedule. Times are in UTC unless it starts with TZ=ZONE.
func ParseBackupSchedule(text string) (*schedule.Schedule, error) {
	zone := time.UTC
	first, rest, _ := strings.Cut(strings.TrimSpace(text), " ")
	if name, ok := strings.CutPrefix(strings.TrimPrefix(first, "CRON_"), "TZ="); ok {
		if zone, ok = schedule.Zone(name); !ok {
			return nil, fmt.Errorf("unknown time zone %q", name)
		}
		text = rest
	}
	s, err := schedule.Parse(strings.TrimSpace(text), zone)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Due returns when the next backup is due. The time stays in the past until that backup succeeds.
// The first backup is due immediately, so that configuration mistakes show up early.
func (b *BackupSchedule) Due(now time.Time) (time.Time, error) {
	s, err := ParseBackupSchedule(b.Spec.Schedule)
	if err != nil {
		return time.Time{}, err
	}
	last := b.Status.LastStart.Time
	if last.IsZero() {
		if created := b.CreationTimestamp.Time; created.Before(now) {
			return created, nil
		}
		return now, nil
	}
	if last.After(now.Add(maxClockSkew)) { // written by a leader whose clock was wrong
		return now, nil
	}
	next := s.Next(last)
	if next.IsZero() {
		return next, errors.New("the schedule has no upcoming runs")
	}
	if n := b.Status.IncompleteRuns; n > 0 && n <= incompleteRetries {
		if retry := b.Status.LastSuccess.Add(firstIncompleteRetry << (2 * (n - 1))); retry.Before(next) {
			return retry, nil
		}
	}
	return next, nil
}

const (
	// An incomplete backup is repeated after 15 minutes, 1 hour and 4 hours, so that a short outage
	// does not cost a volume its daily backup. Each attempt is stored, so their number is limited.
	firstIncompleteRetry = 15 * time.Minute
	incompleteRetries    = 3

	maxClockSkew = 10 * time.Minute
	// backupGrace is how late a backup may be, on top of twice the duration of the last one.
	backupGrace = time.Hour
)

// Overdue reports whether a due backup should have completed by now.
func (b *BackupSchedule) Overdue(now time.Time) bool {
	due, err := b.Due(now)
	took := max(0, b.Status.LastSuccess.Sub(b.Status.LastStart.Time))
	return err != nil || now.After(due.Add(backupGrace+2*took))
}
