package dirsnapshot

import (
	"iter"

	"github.com/skein-dev/skein/agent/volume/dirsnapshot/packs"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// readIndex reads the description of a tree. visit is as in packs.Store.GetStream.
func readIndex(store *packs.Store, stream packs.Stream, visit func(blocks.ID)) (*replication.Baseline, error) {
	data, err := store.GetStream(stream, visit)
	if err != nil {
		return nil, err
	}
	index := replication.ParseBaseline(data)
	if index == nil {
		return nil, packs.ErrDamaged
	}
	return index, nil
}

// blocksOf returns the blocks of a file that are not all zeros.
func blocksOf(f *replication.File) iter.Seq[blocks.ID] {
	return func(yield func(blocks.ID) bool) {
		for i := range f.Blocks() {
			if id, hasData := f.BlockSum(i); hasData && !yield(id) {
				return
			}
		}
	}
}

// dataSize returns the size of the files of a tree, without their holes.
func dataSize(index *replication.Baseline) (size int64) {
	for f := range index.Contents() {
		var count int64
		for range blocksOf(&f) {
			count++
		}
		size += min(f.Size, count*f.BlockSize())
	}
	return size
}

// incompleteFiles returns the files of a tree that a store lacks a block of.
func incompleteFiles(store *packs.Store, index *replication.Baseline) map[string]bool {
	incomplete := map[string]bool{}
	for f := range index.Contents() {
		for id := range blocksOf(&f) {
			if store.Stored(id) == 0 {
				incomplete[f.Path] = true
			}
		}
	}
	return incomplete
}
