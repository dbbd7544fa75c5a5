package blocks

import (
	"encoding/binary"
	"errors"
	"iter"
	"slices"
)

// A Ref is the ID and the size of a block.
type Ref struct {
	ID   ID
	Size int
}

// RefSize is the size of an encoded Ref in bytes.
const RefSize = len(ID{}) + 4

// AppendTo appends the encoding of r to b.
func (r Ref) AppendTo(b []byte) []byte {
	return binary.BigEndian.AppendUint32(append(b, r.ID[:]...), uint32(r.Size))
}

// ParseRefs parses concatenated Refs.
func ParseRefs(b []byte) ([]Ref, error) {
	if err := CheckRefs(b); err != nil {
		return nil, err
	}
	return slices.AppendSeq(make([]Ref, 0, len(b)/RefSize), Refs(b)), nil
}

// CheckRefs returns an error unless b consists of valid Refs.
func CheckRefs(b []byte) error {
	if len(b)%RefSize != 0 {
		return errors.New("truncated list of blocks")
	}
	for ref := range Refs(b) {
		if ref.Size <= 0 || ref.Size > MaxSize {
			return errors.New("invalid block size")
		}
	}
	return nil
}

// Refs iterates over concatenated Refs that have passed CheckRefs.
func Refs(b []byte) iter.Seq[Ref] {
	return func(yield func(Ref) bool) {
		for rest := b; len(rest) >= RefSize; rest = rest[RefSize:] {
			size := binary.BigEndian.Uint32(rest[len(ID{}):])
			if !yield(Ref{ID: ID(rest), Size: int(size)}) {
				return
			}
		}
	}
}
