// Package archive writes a volume's data to a single file and reads it back. The file is a
// zstd-compressed tar, so it can be read without skein:
//
//	volume.json   the volume and the point in time of the backup
//	deleted       in an incremental archive: what to remove first, one name per line
//	data/         the files, with owners, modes, extended attributes and holes
//	SPARSESUMS    checksums of files with very large holes, if there are any
//	BLOCKSUMS     in an archive of blocks: checksums of files that are large or were changing
//	SHA256SUMS    checksums of all other files of the volume, for "sha256sum -c"
//
// Releases up to 0.7.0 also wrote incremental archives, each based on one full archive. To
// restore both by hand:
//
//	tar --xattrs --xattrs-include='*' -xpf full.tar.zst
//	tar -xf changes.tar.zst deleted && xargs -rd '\n' rm -rf -- <deleted
//	tar --xattrs --xattrs-include='*' -xpf changes.tar.zst
//
// In all lists, a line that starts with a backslash has its backslashes and newlines escaped, as in
// sha256sum.
//
// Storage, encryption and scheduling of archives are the caller's concern.
package archive

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
	"github.com/skein-dev/skein/internal/backup/tartree"
)

// Top-level names in an archive.
const (
	aboutFile      = "volume.json"
	deletedFile    = "deleted"
	dataDir        = "data"
	sumsFile       = "SHA256SUMS"
	sparseSumsFile = sparsetar.SumsFile
	blockSumsFile  = "BLOCKSUMS"
)

// Format versions. A reader rejects a newer one, so Pack uses the oldest that suffices.
const (
	// CompatibleFormat can be read by every release.
	CompatibleFormat = 1
	// format adds SPARSESUMS, paths beyond PATH_MAX, and "data" itself in the deleted list.
	format = 2
	// blockFormat adds BLOCKSUMS. Only a Builder writes it.
	blockFormat = 3
)

// About is the metadata of an archive.
type About struct {
	// Format is set by Pack.
	Format int    `json:"format"`
	ID     string `json:"id"`             // backup ID
	Base   string `json:"base,omitempty"` // ID of the full backup that an incremental one is based on
	// Volume is the volume ID. Claim is the claim's namespace and name.
	Volume string    `json:"volume"`
	Claim  string    `json:"claim"`
	Moment time.Time `json:"moment"` // point in time of the data
	// Remains is the name of the quarantined data that was saved, or empty for the volume's current
	// data.
	Remains string `json:"remains,omitempty"`
	// Unfrozen means that the files were read while Pods could change them, so they may be from
	// different times. Releases up to 0.4.0 ignore it.
	Unfrozen bool `json:"unfrozen,omitempty"`
	// Size and Class are the claim's size and storage class. They are used to recreate the claim.
	Size  string `json:"size,omitempty"`
	Class string `json:"class,omitempty"`
	// Manifest is the claim itself. Older builds did not write it.
	Manifest json.RawMessage `json:"manifest,omitempty"`
}

// Result summarizes an archive that was written or read.
type Result struct {
	About
	Files   int64    // number of entries, including all directories but the root
	Bytes   int64    // file data in the archive, excluding holes
	Notices []string // messages for the user about what was not preserved
}

type sum [sha256.Size]byte

// maxWindow limits the memory that a compressed file can make its reader allocate, in bytes.
const maxWindow = 128 << 20

func decompress(r io.Reader) (*zstd.Decoder, error) {
	return zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(maxWindow))
}

var (
	// ErrDamaged is wrapped by the errors for an incomplete or invalid archive.
	ErrDamaged = tartree.ErrDamaged
	// ErrNoRoom means that an archive's contents exceed the limit.
	ErrNoRoom = tartree.ErrNoRoom
)

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrDamaged, fmt.Errorf(format, args...))
}

// maxNotices limits the number of notices per archive.
const maxNotices = 20

func (r *Result) notice(format string, args ...any) {
	if len(r.Notices) == maxNotices {
		r.Notices = append(r.Notices, "further notices were omitted")
	}
	if len(r.Notices) < maxNotices {
		r.Notices = append(r.Notices, fmt.Sprintf(format, args...))
	}
}
