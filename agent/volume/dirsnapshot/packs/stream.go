package packs

import (
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// A Stream refers to data of any size. It has the IDs of the blocks that list the IDs of the data's chunks.
type Stream []byte

const (
	idSize = len(blocks.ID{})

	// The content decides where a chunk ends, so an insertion changes only one. A chunk has about 2 KiB, which
	// is twenty entries of an index.
	minChunk  = 1 << 10
	chunkBits = 10
	maxChunk  = 16 << 10
)

// gear has the value that each byte adds to the rolling hash. Other values would only prevent new chunks from
// matching stored ones.
type gear [256]uint64

func newGear() *gear {
	var g gear
	for i := range g {
		g[i] = xxh3.Hash([]byte{byte(i)})
	}
	return &g
}

// cut returns the size of the first chunk.
func (g *gear) cut(data []byte) int {
	const window = 64 // the bytes that affect the hash
	data = data[:min(len(data), maxChunk)]

	var hash uint64
	for i := minChunk - window; i < len(data); i++ {
		hash = hash<<1 + g[data[i]]
		if i >= minChunk && hash>>(64-chunkBits) == 0 {
			return i + 1
		}
	}
	return len(data)
}

// PutStream stores data so that it shares most of its blocks with similar data.
func (s *Store) PutStream(data []byte) (stream Stream, _ error) {
	var list []byte
	for g := newGear(); len(data) > 0; {
		size := g.cut(data)
		id, err := s.Put(data[:size])
		if err != nil {
			return nil, err
		}
		list = append(list, id[:]...)
		data = data[size:]
	}

	for part := range slices.Chunk(list, blocks.MaxSize) {
		id, err := s.Put(part)
		if err != nil {
			return nil, err
		}
		stream = append(stream, id[:]...)
	}
	return stream, nil
}

// GetStream returns the data of a Stream. It calls visit, unless that is nil, for each block that it reads.
func (s *Store) GetStream(stream Stream, visit func(blocks.ID)) ([]byte, error) {
	list, err := s.concatenate(stream, visit)
	if err != nil {
		return nil, err
	}
	return s.concatenate(list, visit)
}

func (s *Store) concatenate(ids []byte, visit func(blocks.ID)) ([]byte, error) {
	if len(ids)%idSize != 0 {
		return nil, ErrDamaged
	}

	const usualChunk = minChunk + 1<<chunkBits
	data := make([]byte, 0, len(ids)/idSize*usualChunk*9/8)
	for id := range slices.Chunk(ids, idSize) {
		block, err := s.Get(blocks.ID(id))
		if err != nil {
			return nil, err
		}
		if visit != nil {
			visit(blocks.ID(id))
		}
		data = append(data, block...)
	}
	return data, nil
}
