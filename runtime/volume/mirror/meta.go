package mirror

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"time"

	"github.com/skein-dev/skein/internal/storage/dupfile"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// Meta is what a copy stores about itself.
type Meta struct {
	Image string `json:"image"` // ID
	Size  int64  `json:"size"`  // of the image, in bytes
	// Unreserved is true if only part of that size may be allocated; see [Copy.SetReserved].
	Unreserved bool `json:"unreserved,omitempty"`
	// Blank, Partial and Restored are described at [mirrorstate.Status].
	Blank    bool `json:"blank,omitempty"`
	Partial  bool `json:"partial,omitempty"`
	Restored bool `json:"restored,omitempty"`
	// Yielded is the latest Deletions.HeldBy, in Unix nanoseconds.
	Yielded int64 `json:"yielded,omitempty"`
	// Claimed is the latest start that this copy has proposed, or was about to.
	Claimed mirrorstate.Start `json:"claimed,omitzero"`
	// Served is the term in which this copy has opened the device, after all its grants had expired.
	// It is cleared with the first record of another term, so the copy has granted nothing since.
	Served string `json:"served,omitempty"`
	// Checkpoint increases twice whenever all members clear their bitmaps together. Members differ
	// by at most one, unless a disk was restored from a snapshot.
	Checkpoint uint64             `json:"checkpoint,omitempty"`
	Scrubbed   time.Time          `json:"scrubbed,omitzero"`
	Record     mirrorstate.Record `json:"record"`
	// ScrubbedTo is the region at which an interrupted scrub without a mirror continues.
	ScrubbedTo int `json:"scrubbedTo,omitempty"`
	// ScrubDue is true if a read has found new damage on the primary since its last scrub.
	ScrubDue bool `json:"scrubDue,omitempty"`
	// Summed is true if the copy has stored sums. An older process drops the field, which voids them.
	Summed bool `json:"summed,omitempty"`
	// Reverting marks an image that may hold a mixture of two states. It has the IDs of their
	// snapshots, with the target first.
	Reverting []string `json:"reverting,omitempty"`
	// Loan is that of the latest revert. The Pods need it again to start after a reboot.
	Loan Loan `json:"loan,omitzero"`
}

func storedMeta(d Disk) dupfile.File { return dupfile.File{Dir: d, Name: metaFile, Valid: json.Valid} }

// ReadMeta reads the Meta of a copy. It returns the zero value if both the file and its duplicate are
// missing or damaged.
func ReadMeta(d Disk) (Meta, error) {
	body, err := storedMeta(d).Read()
	isLost := errors.Is(err, fs.ErrNotExist) || errors.Is(err, dupfile.ErrDamaged)
	if err != nil && !isLost {
		return Meta{}, err
	}

	var meta Meta
	if err := json.Unmarshal(body, &meta); err != nil {
		meta = Meta{} // Unmarshal may have set some fields
	}
	return meta, nil
}

// writeMeta replaces the Meta of a copy durably.
func writeMeta(d Disk, meta Meta) error {
	body, err := json.Marshal(meta)
	if err != nil {
		return err
	}

	padding := bytes.Repeat([]byte{' '}, max(0, minFileSize-dupfile.ChecksumSize-len(body)))
	return storedMeta(d).Write(append(body, padding...))
}

// hasServed reports whether the copy has opened the device in the term of a record.
func (m *Meta) hasServed(record mirrorstate.Record) bool {
	return m.Served != "" && m.Served == record.Term && m.Image == record.Primary
}

// isRolledBack reports whether the checkpoint numbers of two members prove that the disk of the
// first was restored from a snapshot.
func isRolledBack(checkpoint, other uint64) bool { return other > checkpoint+1 }
