package mirrorstate

import "time"

// Limits on a volume's size.
const (
	MinSize = 16 << 20 // a smaller ext4 has no useful space beside its journal
	MaxSize = 16 << 40
)

// MinNodes is the size of the smallest cluster in which volumes get a mirror.
const MinNodes = 3

// A Status is what a node knows about its copy of a volume. Only the Record in Raft says whether
// the copy is current.
type Status struct {
	// Record is the newest record that the copy has stored.
	Record Record `json:"record"`
	// Blank is true if the copy has never received the volume's data, or has lost it.
	Blank bool `json:"blank,omitempty"`
	// Partial is true if a resync has changed the copy and has not finished. If the copy is not in
	// sync, its file system is then unusable.
	Partial bool `json:"partial,omitempty"`
	// Restored is true if the copy's disk was restored to an earlier state. The copy has a file
	// system, but may lack acknowledged writes whatever the Record says. It leads only if forced.
	Restored bool `json:"restored,omitempty"`
	// Failed is true if the copy cannot be opened, read or written. Problem has the cause.
	Failed  bool   `json:"failed,omitempty"`
	Problem string `json:"problem,omitempty"`

	Snapshots Snapshots `json:"snapshots,omitzero"`
	// ResyncPaused is true if the disk has no room for the snapshot that protects the copy during its
	// resync.
	ResyncPaused bool `json:"resyncPaused,omitempty"`
	// Full is true if the copy is thin and its disk has no room for a write. The writes of a primary
	// then wait, and a mirror cannot follow. The copy continues by itself when there is room.
	Full bool `json:"full,omitempty"`

	Damage Damage `json:"damage,omitzero"`
	// Scrubbed is when all of the copy's data was last read and verified.
	Scrubbed time.Time `json:"scrubbed,omitzero"`

	// The remaining fields are set only by the primary.

	// Epoch is the epoch in which the primary serves I/O, or 0 while it does not.
	Epoch     uint64        `json:"epoch,omitempty"`
	Size      int64         `json:"size,omitempty"` // of the device
	Mirrors   []Mirror      `json:"mirrors,omitempty"`
	Flushes   uint64        `json:"flushes,omitempty"`   // completed in this epoch
	FlushTime time.Duration `json:"flushTime,omitempty"` // their total duration
	Written   uint64        `json:"written,omitempty"`   // bytes in this epoch; always 0 in release 0.4.0

	// Transferring is true while a snapshot is being copied to or from a mirror, or may be about to.
	Transferring bool `json:"transferring,omitempty"`
	// TransferProblem is why a copy has not received a snapshot that another has.
	TransferProblem string `json:"transferProblem,omitempty"`
}

// A Mirror is the primary's view of another copy. Its counters start at zero in each epoch.
type Mirror struct {
	Node string `json:"node"`
	// Remaining is the number of bytes that the running resync has yet to compare, out of Total.
	Remaining int64 `json:"remaining,omitempty"`
	Total     int64 `json:"total,omitempty"`
	Sent      int64 `json:"sent,omitempty"` // bytes that resyncs and scrubs have sent
	// Repaired is the number of bytes that scrubs found to differ.
	Repaired int64  `json:"repaired,omitempty"`
	Problem  string `json:"problem,omitempty"` // why the mirror is not connected
	// Delay is how long writes and flushes have waited for the mirror, and not for the primary's disk.
	Delay time.Duration `json:"delay,omitempty"`

	Differences Differences `json:"differences,omitzero"`
}

// BlockSize is the unit in which copies are compared.
const BlockSize = 16 << 10

// Differences describes the latest scrub that found blocks to differ. Its slices are replaced,
// never modified.
type Differences struct {
	// Offsets has the first few of those blocks. It is not sent to the leader.
	Offsets []int64 `json:"offsets,omitempty"`
	// Files has the paths of the files that use these blocks. The primary's agent adds them.
	Files []string `json:"files,omitempty"`
	// Unrepaired is the number of bytes that still differ, because the mirror cannot keep its
	// version of them, or that version may be the correct one. Problem has the cause.
	Unrepaired int64  `json:"unrepaired,omitempty"`
	Problem    string `json:"problem,omitempty"`
}

// SumSize is the number of bytes that one stored checksum covers. It is a block of the file system.
const SumSize = 4 << 10

// Damage describes the blocks of a copy that did not match their stored checksums. Each has SumSize
// bytes. The copy keeps this across restarts. The slices are replaced, never modified.
type Damage struct {
	// Blocks is the number of blocks that are known to be damaged now. A block stops counting when it
	// is repaired, overwritten or trimmed. Offsets has the first of them, in order.
	Blocks  int64   `json:"blocks,omitempty"`
	Offsets []int64 `json:"offsets,omitempty"`

	// Repaired is the number of blocks that were ever restored from another copy. RepairedOffsets
	// has the latest of them, oldest first.
	Repaired        int64     `json:"repaired,omitempty"`
	RepairedOffsets []int64   `json:"repairedOffsets,omitempty"`
	RepairedAt      time.Time `json:"repairedAt,omitzero"`

	// Served means that the device may have returned a block before its repair. The epoch must end,
	// because the kernel and the Pods may still have the damage in memory.
	Served bool `json:"served,omitempty"`
}
