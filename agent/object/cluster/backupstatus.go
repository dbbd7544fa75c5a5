package cluster

import (
	"fmt"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// BackupGaps describes what a backup lacks. Claims have the form NAMESPACE/NAME.
type BackupGaps struct {
	// The backup is incomplete if one of these lists is not empty.
	MissingClaims []string `json:"missingClaims,omitempty"`
	MissingImages []string `json:"missingImages,omitempty"`
	MissingPaths  []string `json:"missingPaths,omitempty"`
	// Reason is why the first of them is missing. Only administrators may see it.
	Reason string `json:"reason,omitempty"`

	Unfrozen  []string `json:"unfrozen,omitempty"`  // claims that were read while Pods could change them
	HostPaths []string `json:"hostPaths,omitempty"` // descriptions of host directories that Pods write to
	// DamagedData has the claims with data that was already damaged on their volumes.
	DamagedData []string `json:"damagedData,omitempty"`

	// Covered has the projects with host paths, if none of those is missing or undecided.
	Covered []string `json:"covered,omitempty"`
	// Omitted has the host paths of projects that are left out on purpose.
	Omitted []OmittedPath `json:"omitted,omitempty"`
	Split   []string      `json:"split,omitempty"` // the projects whose data is not from one instant
	Busy    []BusyProject `json:"busy,omitempty"`
}

// An OmittedPath is a host path that a backup leaves out.
type OmittedPath struct {
	Path     string   `json:"path"` // with its node
	Projects []string `json:"projects"`
	Reason   string   `json:"reason"`
	// Undecided means that the path is large, and the user has yet to include or exclude it.
	Undecided bool `json:"undecided,omitempty"`
}

// A BusyProject changes its files too quickly for the usual pause of a backup.
type BusyProject struct {
	Namespace string `json:"namespace"`
	// Next is when the schedule creates a backup with a longer pause.
	Next  metav1.Time     `json:"next"`
	Pause metav1.Duration `json:"pause,omitzero"` // of the last such backup
}

// NextLongPause returns the first BusyProject.Next after a time.
func (g *BackupGaps) NextLongPause(after time.Time) (next time.Time, ok bool) {
	for _, b := range g.Busy {
		isFirst := !ok || b.Next.Time.Before(next)
		if b.Next.After(after) && isFirst {
			next = b.Next.Time
			ok = true
		}
	}
	return next, ok
}

// DescribeUndecided asks for a decision on the large host paths that the backup leaves out, or returns "".
func (g *BackupGaps) DescribeUndecided() string {
	var paths []string
	for _, p := range g.Omitted {
		if p.Undecided {
			paths = append(paths, p.Path)
		}
	}
	if len(paths) == 0 {
		return ""
	}
	return "the last backup leaves out " + abbreviate(paths) + ` for its size; add "x-skein: {backup: true}" or "x-skein: {backup: false}" ` +
		"to the mount in the Compose file, and apply the file"
}

// Incomplete reports whether data that skein manages could not be saved.
func (g *BackupGaps) Incomplete() bool {
	return len(g.MissingClaims)+len(g.MissingPaths)+len(g.MissingImages) > 0
}

// DescribeMissing names the data that an incomplete backup lacks.
func (g *BackupGaps) DescribeMissing() string {
	var parts []string
	if len(g.MissingClaims) > 0 {
		parts = append(parts, "the data of "+abbreviate(g.MissingClaims))
	}
	if len(g.MissingPaths) > 0 {
		parts = append(parts, abbreviate(g.MissingPaths))
	}
	switch len(g.MissingImages) {
	case 0:
	case 1:
		parts = append(parts, "the image "+g.MissingImages[0])
	default:
		parts = append(parts, "the images "+abbreviate(g.MissingImages))
	}
	return strings.Join(parts, " and ")
}

// Notes describes the gaps that do not make the schedule's last backup incomplete.
func (g *BackupGaps) Notes() (notes []string) {
	if len(g.HostPaths) > 0 {
		notes = append(notes, "the last backup leaves out directories on hosts: "+abbreviate(g.HostPaths))
	}
	if len(g.Unfrozen) > 0 {
		notes = append(notes, "the last backup read "+abbreviate(g.Unfrozen)+" without a freeze, so the files may not be from one instant")
	}
	if len(g.Split) > 0 {
		notes = append(notes, "in the last backup, the services of "+abbreviate(g.Split)+" have data from different times")
	}
	for _, b := range g.Busy {
		notes = append(notes, b.describe())
	}
	if len(g.DamagedData) > 0 {
		notes = append(notes, "the last backup has damaged data of "+abbreviate(g.DamagedData)+"; retention keeps the last backups from before the damage")
	}
	return notes
}

func (b BusyProject) describe() string {
	pause := "up to a minute"
	if b.Pause.Duration > 0 {
		pause = "about " + b.Pause.Round(time.Second).String()
	}
	return fmt.Sprintf(`project %s writes too quickly for a pause of 3s, so it is paused for %s once a day, next at %s; "skein volume mirror" removes that pause`,
		b.Namespace, pause, b.Next.UTC().Format("2006-01-02 15:04 UTC"))
}

// DescribeDamaged describes a positive BackupScheduleStatus.Damaged.
func DescribeDamaged(backups int) string {
	if backups == 1 {
		return "1 stored backup is damaged"
	}
	return fmt.Sprintf("%d stored backups are damaged", backups)
}

func abbreviate(items []string) string {
	const limit = 10
	if len(items) <= limit {
		return strings.Join(items, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(items[:limit], ", "), len(items)-limit)
}

// PackCheckInterval is the time between two checks of an incremental schedule's packs.
const PackCheckInterval = 7 * 24 * time.Hour

// A PackCheck is the state of the check that compares a schedule's packs with their checksums.
type PackCheck struct {
	Due      metav1.Time `json:"due,omitzero"`      // see BackupSchedule.CheckDue
	Finished metav1.Time `json:"finished,omitzero"` // when the last check was completed
	Cursor   string      `json:"cursor,omitempty"`  // where the running check continues
	// Offset is where the share of the running or next check starts, in percent of all packs.
	Offset int `json:"offset,omitempty"`
	// Error is why the running check cannot continue. Only administrators may see it.
	Error string `json:"error,omitempty"`
}

// DefaultCheckPercent keeps the downloads of a month below half of the stored data.
const DefaultCheckPercent = 10

// CheckedPercent returns the share of the packs that each check reads.
func (s *BackupScheduleSpec) CheckedPercent() int {
	switch {
	case !s.CheckPacks:
		return 0
	case s.CheckPercent != nil:
		return *s.CheckPercent
	}
	return DefaultCheckPercent
}

// CheckDue returns when the next check of the packs is due. The time stays in the past until that
// check is completed. New packs are read back when they are written, so the first check can wait.
func (b *BackupSchedule) CheckDue(now time.Time) time.Time {
	due := b.Status.Check.Due.Time
	if due.IsZero() {
		due = b.CreationTimestamp.Add(PackCheckInterval)
	}
	if due.After(now.Add(PackCheckInterval + maxClockSkew)) { // written by a leader whose clock was wrong
		return now
	}
	return due
}
