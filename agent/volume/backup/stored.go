package backup

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A storedBackup is a backup in a bucket: an archive or a manifest, and the small files next to it.
type storedBackup struct {
	// These fields are encoded in the key.
	key       string // object key of the archive or the manifest
	volume    string
	id        string
	packed    string // the ID in package clusterbackup; "" for an archive
	base      string // the ID of the full archive that this one is based on, or ""
	encrypted bool   // set only for an archive

	size int64 // of the archive, or of the data that the backup added to its store, in bytes
	// modified is when the object at key was written, by the S3 server's clock. If that is missing,
	// it is the time of one of the other objects.
	modified time.Time
	// files has the modification times of the backup's objects, by suffix. The time is zero for an
	// object that was written after the listing.
	files    map[string]time.Time
	record   *record               // nil if the record is not loaded, or if an older build wrote the backup
	manifest *clusterbackup.Record // set together with record for a backup in packs

	damagedItems []string // hashes; set only by loadDamagedData
}

func (s *storedBackup) isPacked() bool { return s.packed != "" }

// isFull reports whether the backup can be restored after all other backups have expired.
func (s *storedBackup) isFull() bool { return s.base == "" }

// has reports whether the backup has the object with the given suffix.
func (s *storedBackup) has(suffix string) bool {
	_, ok := s.files[suffix]
	return ok
}

// committed reports whether the backup is valid for use. The manifest, or the checksum of an archive,
// is written last and removed first.
func (s *storedBackup) committed() bool {
	if s.isPacked() {
		return s.has(archiveSuffix)
	}
	return s.has(sumSuffix)
}

// hasDamagedData reports whether some data was already damaged on the volume.
func (s *storedBackup) hasDamagedData() bool {
	if s.manifest != nil {
		return len(s.manifest.DamagedData) > 0
	}
	return s.has(damagedDataSuffix)
}

func (s *storedBackup) proto() *skeinv1.StoredBackup {
	info := &skeinv1.StoredBackup{
		Id:           s.id,
		Base:         s.base,
		MomentUnixMs: timeOf(s.id).UnixMilli(),
		Size:         s.size,
		Volume:       s.volume,
		DamagedData:  s.hasDamagedData(),
	}
	if s.record != nil {
		info.MomentUnixMs = s.record.Moment.UnixMilli()
		info.Base = cmp.Or(s.base, s.record.Previous)
		info.Group = s.record.Group
		info.Unfrozen = s.record.Unfrozen
	}
	return info
}

// find returns the committed backup with the given ID, or nil.
func find(list []*storedBackup, id string) *storedBackup {
	for _, backup := range list {
		if backup.id == id && backup.committed() {
			return backup
		}
	}
	return nil
}

// findFull returns a volume's committed full backup with the given ID, or nil. list must be sorted
// by ID.
func findFull(list []*storedBackup, volume, id string) *storedBackup {
	start, _ := slices.BinarySearchFunc(list, id, func(backup *storedBackup, id string) int {
		return strings.Compare(backup.id, id)
	})

	for _, backup := range list[start:] {
		if backup.id != id {
			break
		}
		if backup.volume == volume && backup.isFull() && !backup.isPacked() && backup.committed() {
			return backup
		}
	}
	return nil
}

// chainOf returns the archives that are needed to restore a backup, in order. If one is missing, it
// returns a *damageError.
func chainOf(list []*storedBackup, backup *storedBackup) ([]*storedBackup, error) {
	if backup.isFull() {
		return []*storedBackup{backup}, nil
	}

	full := findFull(list, backup.volume, backup.base)
	if full == nil {
		reason := "needs the full backup " + backup.base + ", which is missing"
		return nil, &damageError{backup: backup, reason: reason}
	}
	return []*storedBackup{full, backup}, nil
}
