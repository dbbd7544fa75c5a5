package cluster

import (
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
)

// IsDirectory reports whether the destination of a schedule is a directory on a node.
func IsDirectory(destination string) bool { return strings.HasPrefix(destination, "/") }

// IsSFTP reports whether the destination of a schedule is on an SFTP server.
func IsSFTP(destination string) bool { return strings.HasPrefix(destination, "sftp://") }

// HasDisks reports whether the destination is a file system, and not a bucket.
func (s *BackupScheduleSpec) HasDisks() bool {
	return IsDirectory(s.Destination) || IsSFTP(s.Destination)
}

// BackupKeysPurpose returns the purpose with which the keys of a schedule are sealed.
func BackupKeysPurpose(schedule string) string { return "backupschedule\x00" + schedule }

// A BackupDisk is one of the disks that take turns at the destination of a schedule.
type BackupDisk struct {
	ID string `json:"id,omitempty"` // of its mark
	// HasData means that the disk also has volumes or host paths, so it may fail together with them.
	HasData bool `json:"hasData,omitempty"`
	// Since is when the disk took the place of another, and LastBackup is when it last got a backup
	// before that.
	Since      metav1.Time `json:"since,omitzero"`
	LastBackup metav1.Time `json:"lastBackup,omitzero"`
}

// An AbsentDisk has the part of a schedule's status that describes the backups on a disk that is away.
type AbsentDisk struct {
	ID         string      `json:"id"`
	LastBackup metav1.Time `json:"lastBackup"`
	Damaged    int         `json:"damaged,omitempty"`
	Check      PackCheck   `json:"check,omitzero"`
}

const (
	maxAbsentDisks = 8
	// maxDiskAbsence is when a disk counts as retired.
	maxDiskAbsence = 90 * 24 * time.Hour
)

// UseDisk records the disk that is at the destination. Each disk has its own check, because the shares of
// a common one would leave out the same packs of a disk in every cycle.
func (s *BackupScheduleStatus) UseDisk(id string, hasData bool, now metav1.Time) {
	if s.Disk.ID != "" && s.Disk.ID != id {
		s.exchangeDisk(id, now)
	}
	s.Disk.ID = id
	s.Disk.HasData = hasData
}

func (s *BackupScheduleStatus) exchangeDisk(id string, now metav1.Time) {
	leaving := AbsentDisk{ID: s.Disk.ID, LastBackup: s.LastBackupOnDisk(), Damaged: s.Damaged, Check: s.Check}
	leaving.Check.Error = ""

	arriving := AbsentDisk{Check: PackCheck{Due: metav1.NewTime(now.Add(PackCheckInterval))}}
	if i := slices.IndexFunc(s.AbsentDisks, func(d AbsentDisk) bool { return d.ID == id }); i >= 0 {
		arriving = s.AbsentDisks[i]
	}
	s.Disk = BackupDisk{Since: now, LastBackup: arriving.LastBackup}
	s.Damaged = arriving.Damaged
	s.Check = arriving.Check

	absent := slices.DeleteFunc(append([]AbsentDisk{leaving}, s.AbsentDisks...), func(d AbsentDisk) bool {
		return d.ID == id || d.isRetired(now.Time)
	})
	s.AbsentDisks = absent[:min(len(absent), maxAbsentDisks)]
}

// LastBackupOnDisk returns when Disk last got a backup, or zero.
func (s *BackupScheduleStatus) LastBackupOnDisk() metav1.Time {
	if s.LastSuccess.IsZero() || s.LastSuccess.Before(&s.Disk.Since) {
		return s.Disk.LastBackup
	}
	return s.LastSuccess
}

func (d *AbsentDisk) isRetired(now time.Time) bool {
	return now.Sub(d.LastBackup.Time) > maxDiskAbsence
}

// DiskNotes describes the disks of the destination.
func (s *BackupScheduleStatus) DiskNotes(now time.Time) (notes []string) {
	if s.Disk.HasData {
		notes = append(notes, "the destination is on the same disk as the data, so it protects little: if that disk fails, both are lost")
	}

	for _, d := range s.AbsentDisks {
		if d.isRetired(now) {
			continue
		}
		note := fmt.Sprintf("another disk last got a backup %s ago", duration.HumanDuration(max(0, now.Sub(d.LastBackup.Time))))
		if d.Damaged > 0 {
			note += "; on it, " + DescribeDamaged(d.Damaged)
		}
		notes = append(notes, note)
	}
	return notes
}
