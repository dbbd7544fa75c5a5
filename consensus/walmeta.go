package consensus

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// walMeta completes an interrupted segment rotation when the log is opened. The raft-wal library
// marks a full segment as sealed first in the segment's file and then in the metadata. After a
// crash between those two writes, raft-wal v0.4.2 reopens the segment as the tail, and every append
// fails with "segment is sealed".
type walMeta struct {
	metadb.BoltMetaDB
}

var _ types.MetaStore = (*walMeta)(nil)

// Load returns the metadata, repaired so that the last segment, if any, is not sealed.
func (m *walMeta) Load(dir string) (types.PersistentState, error) {
	state, err := m.BoltMetaDB.Load(dir)
	if err != nil || len(state.Segments) == 0 {
		return state, err
	}
	filer := segment.NewFiler(dir, walfs.New())
	tail := state.Segments[len(state.Segments)-1]
	if !tail.SealTime.IsZero() {
		return state, nil
	}
	w, err := filer.RecoverTail(tail)
	if errors.Is(err, fs.ErrNotExist) {
		return state, nil // the library creates it
	}
	if err != nil {
		return state, fmt.Errorf("recover the last log segment: %w", err)
	}
	defer w.Close()
	sealed, indexStart, err := w.Sealed()
	if err != nil || !sealed {
		return state, err
	}
	valid, err := hasValidIndex(dir, tail, indexStart, w.LastIndex())
	switch {
	case err != nil:
		return state, err
	case valid:
		state = rotate(state, indexStart, w.LastIndex())
	default:
		if state, err = rewriteTail(filer, state, w); err != nil {
			return state, err
		}
	}
	if err := m.CommitState(state); err != nil {
		return state, fmt.Errorf("complete log rotation: %w", err)
	}
	return state, nil
}

// hasValidIndex reports whether the index at the end of a sealed segment covers exactly the entries
// up to last. The index is invalid if the write that sealed the segment was torn. The entries of
// that write then count as never written.
func hasValidIndex(dir string, tail types.SegmentInfo, indexStart, last uint64) (bool, error) {
	file, err := os.Open(filepath.Join(dir, segment.FileName(tail)))
	if err != nil {
		return false, fmt.Errorf("open log segment: %w", err)
	}
	defer file.Close()
	var length [4]byte // index size in bytes, from the second half of its frame header
	if _, err := file.ReadAt(length[:], int64(indexStart)-4); err != nil {
		return false, fmt.Errorf("read log segment: %w", err)
	}
	const indexEntrySize = 4
	return last >= tail.BaseIndex && uint64(binary.LittleEndian.Uint32(length[:])) == indexEntrySize*(last-tail.BaseIndex+1), nil
}

// rotate seals the last segment and adds a new one, whose file need not exist yet.
func rotate(state types.PersistentState, indexStart, last uint64) types.PersistentState {
	tail := &state.Segments[len(state.Segments)-1]
	tail.SealTime = time.Now()
	tail.IndexStart = indexStart
	tail.MaxIndex = last
	state.Segments = append(state.Segments, nextSegment(state, *tail, last+1))
	state.NextSegmentID++
	return state
}

// rewriteTail replaces the last segment with an unsealed copy of its entries. The library deletes
// the old file once it is unreferenced.
func rewriteTail(filer *segment.Filer, state types.PersistentState, src types.SegmentWriter) (types.PersistentState, error) {
	tail := state.Segments[len(state.Segments)-1]
	newTail := nextSegment(state, tail, max(tail.BaseIndex, tail.MinIndex)) // skip compacted entries
	// Remove a partial copy left by an earlier attempt.
	if err := filer.Delete(newTail.BaseIndex, newTail.ID); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return state, fmt.Errorf("remove unfinished log segment: %w", err)
	}
	dst, err := filer.Create(newTail)
	if err != nil {
		return state, fmt.Errorf("copy log segment: %w", err)
	}
	defer dst.Close()
	var entries []types.LogEntry
	for index := newTail.BaseIndex; index <= src.LastIndex(); index++ {
		raw, err := src.GetLog(index)
		if err != nil {
			return state, fmt.Errorf("copy log entry %d: %w", index, err)
		}
		entries = append(entries, types.LogEntry{Index: index, Data: append([]byte(nil), raw.Bs...)})
		_ = raw.Close() // only releases a buffer
	}
	if err := dst.Append(entries); err != nil {
		return state, fmt.Errorf("copy log segment: %w", err)
	}
	state.Segments[len(state.Segments)-1] = newTail
	state.NextSegmentID++
	return state, nil
}

func nextSegment(state types.PersistentState, template types.SegmentInfo, base uint64) types.SegmentInfo {
	return types.SegmentInfo{
		ID: state.NextSegmentID, BaseIndex: base, MinIndex: base,
		Codec: template.Codec, CreateTime: time.Now(), SizeLimit: template.SizeLimit,
	}
}
