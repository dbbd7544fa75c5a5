// Package archive writes the data of a volume as one file, and reads it back. The file is a
// tar compressed by zstd, so that it can be read without skein:
//
//	volume.json   what it is a backup of, and of which moment
//	deleted       in an incremental archive: what to remove first, one name per line
//	data/         the files, with owners, modes, extended attributes and holes
//	SPARSESUMS    checksums of files with very large holes, if there are any
//	SHA256SUMS    checksums of all other files of the volume, for "sha256sum -c"
//
// An incremental archive belongs to one full archive. To restore both by hand:
//
//	tar --xattrs --xattrs-include='*' -xpf full.tar.zst
//	tar -xf changes.tar.zst deleted && xargs -rd '\n' rm -rf -- <deleted
//	tar --xattrs --xattrs-include='*' -xpf changes.tar.zst
//
// In all lists, a line that begins with a backslash has backslashes and newlines escaped, as
// sha256sum does it. The deleted list avoids such lines; see plan.findDeleted.
//
// Where archives are kept, who encrypts them and when they are made is not known here.
package archive

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// The names at the top of an archive.
const (
	aboutFile      = "volume.json"
	deletedFile    = "deleted"
	dataDir        = "data"
	sumsFile       = "SHA256SUMS"
	sparseSumsFile = "SPARSESUMS"
)

// Versions of the layout. A reader refuses a newer one, so Write uses the oldest that is enough.
const (
	// CompatibleFormat is read by every release.
	CompatibleFormat = 1
	// format adds SPARSESUMS, paths beyond PATH_MAX, and "data" itself in the deleted list.
	format = 2
)

// About says what an archive is of.
type About struct {
	// Format is set by Write. A caller that passes CompatibleFormat gets an archive that older
	// releases can read, unless a path exceeds PATH_MAX. All holes are hashed then.
	Format int    `json:"format"`
	ID     string `json:"id"`             // of this backup
	Base   string `json:"base,omitempty"` // the ID of the full one that these are changes of
	// Volume is the ID of the volume, Claim its namespace and name.
	Volume string    `json:"volume"`
	Claim  string    `json:"claim"`
	Moment time.Time `json:"moment"` // that the data is of
	// Remains names what an earlier owner of the volume has left; empty: it is the data itself.
	Remains string `json:"remains,omitempty"`
	// Of the claim, for one that is made anew.
	Size  string `json:"size,omitempty"`
	Class string `json:"class,omitempty"`
	// Manifest is that claim. Older builds wrote none.
	Manifest json.RawMessage `json:"manifest,omitempty"`
}

// A Result is what was written or read.
type Result struct {
	About
	Files   int64    // and folders, in the archive
	Bytes   int64    // of files, in the archive, without holes
	Notices []string // for people: what could not be kept
}

// ErrDamaged is wrapped by the errors of an archive that is not whole, or no archive.
var ErrDamaged = errors.New("the backup is damaged")

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrDamaged, fmt.Errorf(format, args...))
}

// maxNotices bounds how much is told of one archive.
const maxNotices = 20

func (r *Result) notice(format string, args ...any) {
	if len(r.Notices) == maxNotices {
		r.Notices = append(r.Notices, "and more of the kind")
	}
	if len(r.Notices) < maxNotices {
		r.Notices = append(r.Notices, fmt.Sprintf(format, args...))
	}
}
