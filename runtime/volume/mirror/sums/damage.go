package sums

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"slices"
	"time"

	"github.com/zeebo/xxh3"
)

const (
	// MaxDamaged limits the blocks that a Report lists. Further ones still fail each verification.
	MaxDamaged = 4096
	// MaxReplaced limits the repairs that a Report lists, and the replaced blocks that are kept.
	MaxReplaced = 256
)

// A Block is the result of verifying one block.
type Block struct {
	Offset int64 `json:"offset"`
	Want   Sum   `json:"want"`  // the stored sum
	Found  Sum   `json:"found"` // the sum of the content
}

// IsDamaged reports whether the block is unreadable, or contradicts a known sum.
func (b Block) IsDamaged() bool {
	if b.Found == Unreadable {
		return true
	}
	return b.Want != Unknown && b.Found != Unknown && b.Want != b.Found
}

// A Report lists the damage of an image. It is never modified, and its zero value is empty.
type Report struct {
	Damaged []Block `json:"damaged,omitempty"` // in the order of their offsets

	Repaired   []Block   `json:"repaired,omitempty"` // the latest, as they were before
	Repairs    int64     `json:"repairs,omitempty"`  // in total
	RepairedAt time.Time `json:"repairedAt,omitzero"`
	// Replaced counts the blocks that KeepReplaced has stored, including those of failed repairs.
	Replaced int64 `json:"replaced,omitempty"`
}

func compareOffset(b Block, off int64) int { return cmp.Compare(b.Offset, off) }

// In returns the damaged blocks that a range touches.
func (r *Report) In(start, end int64) []Block {
	from, _ := slices.BinarySearchFunc(r.Damaged, start-BlockSize+1, compareOffset)
	to, _ := slices.BinarySearchFunc(r.Damaged, end, compareOffset)
	return r.Damaged[from:max(from, to)]
}

// Lists reports whether the block at an offset is listed as damaged.
func (r *Report) Lists(off int64) bool { return len(r.In(off, off+1)) > 0 }

// With returns the report after the given verifications. It returns r if they change nothing.
func (r *Report) With(blocks []Block) *Report {
	damaged := slices.Clone(r.Damaged)
	for _, b := range blocks {
		i, listed := slices.BinarySearchFunc(damaged, b.Offset, compareOffset)
		switch {
		case listed && b.IsDamaged():
			damaged[i] = b
		case listed:
			damaged = slices.Delete(damaged, i, i+1)
		case b.IsDamaged() && len(damaged) < MaxDamaged:
			damaged = slices.Insert(damaged, i, b)
		}
	}
	if slices.Equal(damaged, r.Damaged) {
		return r
	}

	next := *r
	next.Damaged = damaged
	return &next
}

// WithRepairs returns the report after some blocks have been repaired, out of a number that were
// replaced.
func (r *Report) WithRepairs(repaired []Block, replaced int, now time.Time) *Report {
	next := *r
	next.Replaced += int64(replaced)
	if len(repaired) == 0 {
		return &next
	}

	all := slices.Concat(r.Repaired, repaired)
	next.Repaired = all[max(0, len(all)-MaxReplaced):]
	next.Repairs += int64(len(repaired))
	next.RepairedAt = now
	return &next
}

// storedReport is the content of a Report's file.
type storedReport struct {
	Report   json.RawMessage `json:"report"`
	Checksum uint32          `json:"checksum"`
}

// Encode returns the content of the report's file.
func (r *Report) Encode() ([]byte, error) {
	body, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	return json.Marshal(storedReport{Report: body, Checksum: uint32(xxh3.Hash(body))})
}

// DecodeReport returns an empty Report if data is damaged.
func DecodeReport(data []byte) *Report {
	var stored storedReport
	if json.Unmarshal(data, &stored) != nil || stored.Checksum != uint32(xxh3.Hash(stored.Report)) {
		return &Report{}
	}

	var r Report
	if json.Unmarshal(stored.Report, &r) != nil {
		return &Report{}
	}
	return &r
}

// replacedSize is the size of a slot in the file of replaced blocks: the block's offset, the time in
// Unix seconds, and then the content. Numbers are big-endian.
const replacedSize = 8 + 8 + BlockSize

// KeepReplaced writes the content that a repair is about to overwrite, without a sync. number counts
// the replaced blocks, and only the latest MaxReplaced remain.
func KeepReplaced(file File, number, off int64, content []byte, now time.Time) error {
	buf := make([]byte, 0, replacedSize)
	buf = binary.BigEndian.AppendUint64(buf, uint64(off))
	buf = binary.BigEndian.AppendUint64(buf, uint64(now.Unix()))
	buf = append(buf, content...)

	_, err := file.WriteAt(buf, number%MaxReplaced*replacedSize)
	return err
}
