package blocks

import (
	"encoding/binary"
	"errors"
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
	if len(b)%RefSize != 0 {
		return nil, errors.New("truncated list of blocks")
	}
	refs := make([]Ref, 0, len(b)/RefSize)
	for ; len(b) > 0; b = b[RefSize:] {
		size := binary.BigEndian.Uint32(b[len(ID{}):])
		if size == 0 || size > MaxSize {
			return nil, errors.New("invalid block size")
		}
		refs = append(refs, Ref{ID: ID(b), Size: int(size)})
	}
	return refs, nil
}
