package consensus

import (
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/types"

	"github.com/skein-dev/skein/consensus/logscan"
)

// walMeta completes an interrupted segment rotation when the log is opened. The raft-wal library
// marks a full segment as sealed first in the segment's file and then in the metadata. After a
// crash between those two writes, raft-wal v0.4.2 reopens the segment as the tail, and every append
// fails with "segment is sealed".
type walMeta struct {
	metadb.BoltMetaDB
	tail       *logscan.Segment // as verified before the log was opened; nil if it has no file
	committing *sync.Mutex      // held during CommitState, which the library also calls in the background
}

var _ types.MetaStore = (*walMeta)(nil)

// Load returns the metadata, repaired so that the last segment, if any, is not sealed.
func (m *walMeta) Load(dir string) (types.PersistentState, error) {
	state, err := m.BoltMetaDB.Load(dir)
	if err != nil || m.tail == nil || m.tail.IndexStart == 0 {
		return state, err
	}
	tail := &state.Segments[len(state.Segments)-1]

	// The file of the next segment need not exist yet.
	tail.SealTime = time.Now()
	tail.IndexStart = uint64(m.tail.IndexStart)
	tail.MaxIndex = m.tail.Last.Index
	state.Segments = append(state.Segments, types.SegmentInfo{
		ID: state.NextSegmentID, BaseIndex: tail.MaxIndex + 1, MinIndex: tail.MaxIndex + 1,
		Codec: tail.Codec, CreateTime: time.Now(), SizeLimit: tail.SizeLimit,
	})
	state.NextSegmentID++
	if err := m.CommitState(state); err != nil {
		return state, fmt.Errorf("complete log rotation: %w", err)
	}
	return state, nil
}

// CommitState stores the list of segments.
func (m *walMeta) CommitState(state types.PersistentState) error {
	m.committing.Lock()
	defer m.committing.Unlock()
	return m.BoltMetaDB.CommitState(state)
}
