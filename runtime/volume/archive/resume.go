package archive

import (
	"encoding/binary"

	"github.com/zeebo/xxh3"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// The state of a Builder has stateMagic, the length of an encoded Baseline, that Baseline, an entry for each
// of its contents, and the XXH3-128 of all that. An entry has 1 if its checksum is plain and otherwise 0,
// the checksum, the size of its header, the header's key and ID, and the IDs of the blocks that are not zeros.
//
// A change to regularHeader needs a new stateMagic, or unchanged files keep their old headers.
const stateMagic = "skein builder state 2\n"

const stateCheckSize = 16

// State returns what Resume needs. base must describe what the Builder has received.
func (b *Builder) State(base *replication.Baseline) ([]byte, error) {
	if err := b.endFile(); err != nil {
		return nil, err
	}

	encoded := base.Encode()
	state := make([]byte, 0, len(encoded)+b.stateSize())
	state = binary.AppendUvarint(append(state, stateMagic...), uint64(len(encoded)))
	state = append(state, encoded...)
	for f := range base.Contents() {
		stored := b.files[f.Path]
		var plain byte
		if stored.plain {
			plain = 1
		}

		state = append(state, plain)
		state = append(state, stored.sum[:]...)
		state = binary.AppendUvarint(state, uint64(stored.header.Size))
		state = append(state, stored.described[:]...)
		state = append(state, stored.header.ID[:]...)
		for i := range f.Blocks() {
			if _, hasData := f.BlockSum(i); hasData {
				state = append(state, stored.ids[i][:]...)
			}
		}
	}

	check := xxh3.Hash128(state).Bytes()
	return append(state, check[:]...), nil
}

// stateSize returns an upper bound for the size of the state without its Baseline.
func (b *Builder) stateSize() int {
	size := len(stateMagic) + binary.MaxVarintLen64 + stateCheckSize
	for _, stored := range b.files {
		size += 1 + len(stored.sum) + binary.MaxVarintLen32 + len(stored.described) + (1+len(stored.ids))*len(blocks.ID{})
	}
	return size
}

// Resume makes a new Builder continue an earlier one whose store had the same Scheme. It returns the
// Baseline for the Capture, which omits the files whose blocks are no longer stored. It returns nil if the
// state is empty or damaged.
func (b *Builder) Resume(state []byte) (*replication.Baseline, error) {
	base, files := parseState(state)
	if base == nil {
		return nil, nil
	}

	lost, err := findLost(b.store, files)
	if err != nil {
		return nil, err
	}
	base.Forget(lost)
	for path := range lost {
		delete(files, path)
	}

	b.files = files
	return base, nil
}

func parseState(state []byte) (*replication.Baseline, map[string]*storedFile) {
	end := len(state) - stateCheckSize
	if end < 0 || xxh3.Hash128(state[:end]).Bytes() != [stateCheckSize]byte(state[end:]) {
		return nil, nil
	}

	p := &cacheParser{rest: state[:end]}
	if string(p.take(uint64(len(stateMagic)))) != stateMagic {
		return nil, nil
	}
	base := replication.ParseBaseline(p.take(p.number()))
	if base == nil {
		return nil, nil
	}

	files := map[string]*storedFile{}
	for f := range base.Contents() {
		stored := &storedFile{ids: make([]blocks.ID, f.Blocks())}
		stored.plain = p.number() == 1
		copy(stored.sum[:], p.take(uint64(len(stored.sum))))
		stored.header.Size = int(min(p.number(), blocks.MaxSize))
		copy(stored.described[:], p.take(uint64(len(stored.described))))
		copy(stored.header.ID[:], p.take(uint64(len(blocks.ID{}))))
		for i := range stored.ids {
			if _, hasData := f.BlockSum(i); hasData {
				copy(stored.ids[i][:], p.take(uint64(len(blocks.ID{}))))
			}
		}
		files[f.Path] = stored
	}
	if p.failed || len(p.rest) > 0 {
		return nil, nil
	}
	return base, files
}

// findLost returns the paths of the files with a block that store lacks. It forgets the headers that store
// lacks.
func findLost(store blocks.Writer, files map[string]*storedFile) (map[string]bool, error) {
	lost := map[string]bool{}
	var ids []blocks.ID
	var paths []string // of each ID
	ask := func() error {
		stored, err := store.Has(ids)
		for i, has := range stored {
			switch {
			case has:
			case files[paths[i]].header.ID == ids[i]:
				files[paths[i]].header = blocks.Ref{}
			default:
				lost[paths[i]] = true
			}
		}

		ids = ids[:0]
		paths = paths[:0]
		return err
	}
	add := func(path string, id blocks.ID) error {
		if id == (blocks.ID{}) {
			return nil
		}
		ids = append(ids, id)
		paths = append(paths, path)
		if len(ids) < askSize {
			return nil
		}
		return ask()
	}

	for path, stored := range files {
		if err := add(path, stored.header.ID); err != nil {
			return nil, err
		}
		for _, id := range stored.ids {
			if err := add(path, id); err != nil {
				return nil, err
			}
		}
	}
	return lost, ask()
}
