package backup

import (
	"slices"
	"strings"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A storedBackup is a backup in a bucket: an archive and the small files next to it.
type storedBackup struct {
	// These fields are encoded in the key; see fileName.
	key       string // object key of the archive
	volume    string
	id        string
	base      string // the ID of the full backup that this one is based on; "" for a full backup
	encrypted bool

	size int64 // archive size in bytes
	// modified is when the archive was written, by the S3 server's clock. If the archive is missing,
	// it is the time of one of the other objects.
	modified time.Time
	// files has the modification times of the backup's objects, by suffix. The time is zero for an
	// object that was written after the listing.
	files  map[string]time.Time
	record *record // nil if the record is not loaded, or if an older build wrote the backup

	damagedItems []string // hashes; set only by loadDamagedData
}

// String returns the file name of the archive.
func (s *storedBackup) String() string {
	return fileName{id: s.id, base: s.base, encrypted: s.encrypted}.String()
}

func (s *storedBackup) isFull() bool { return s.base == "" }

// has reports whether the backup has the object with the given suffix.
func (s *storedBackup) has(suffix string) bool {
	_, ok := s.files[suffix]
	return ok
}

// committed reports whether the backup is valid for use. The checksum is written last and removed
// first.
func (s *storedBackup) committed() bool { return s.has(sumSuffix) }

func (s *storedBackup) proto() *skeinv1.StoredBackup {
	info := &skeinv1.StoredBackup{
		Id:           s.id,
		Base:         s.base,
		MomentUnixMs: timeOf(s.id).UnixMilli(),
		Size:         s.size,
		Volume:       s.volume,
		DamagedData:  s.has(damagedDataSuffix),
	}
	if s.record != nil {
		info.MomentUnixMs = s.record.Moment.UnixMilli()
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
		if backup.volume == volume && backup.isFull() && backup.committed() {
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
