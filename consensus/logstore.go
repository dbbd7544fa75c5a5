package consensus

import (
	"fmt"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// logStore wraps the Raft log store to monitor its writes and size. It also tracks the latest
// configuration and its index, because the raft library does not expose that index.
type logStore struct {
	raft.LogStore
	writes *diskWatch
	size   *logSize

	configMu     sync.Mutex
	base         configuration   // from the latest snapshot
	tail         []configuration // from the log, oldest first; the last may be uncommitted
	covered      entry           // last entry of the latest snapshot completed since startup
	reportedLast uint64          // result of LastIndex; reset by each append or delete
}

// entry identifies a log entry. Raft guarantees that entries with the same index and term are
// equal.
type entry struct{ index, term uint64 }

// configuration is the cluster membership as of the entry at index.
type configuration struct {
	index   uint64
	servers []raft.Server
}

func newLogStore(inner raft.LogStore, snaps raft.SnapshotStore, writes *diskWatch) (*logStore, error) {
	l := &logStore{LogStore: inner, writes: writes, size: newLogSize()}
	metas, err := snaps.List() // newest first
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	if len(metas) > 0 {
		l.base = configuration{metas[0].ConfigurationIndex, metas[0].Configuration.Servers}
		l.size.snapshot(metas[0].Size)
	}
	if err := l.size.measure(inner); err != nil {
		return nil, fmt.Errorf("read the end of the log: %w", err)
	}
	return l, nil
}

// IsMonotonic reports whether the underlying store requires consecutive indexes.
func (l *logStore) IsMonotonic() bool {
	m, ok := l.LogStore.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}

func (l *logStore) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

func (l *logStore) StoreLogs(logs []*raft.Log) error {
	err := l.writes.do(func() error { return l.LogStore.StoreLogs(logs) })
	if err != nil {
		return err
	}
	l.configMu.Lock()
	l.reportedLast = 0
	l.configMu.Unlock()
	l.size.add(logs)
	for _, log := range logs {
		l.recordConfig(log)
	}
	return nil
}

// GetLog also records configurations, because raft reads the whole log at startup.
func (l *logStore) GetLog(index uint64, log *raft.Log) error {
	if err := l.LogStore.GetLog(index, log); err != nil {
		return err
	}
	l.recordConfig(log)
	return nil
}

// LastIndex records its result for DeleteRange. The raft library calls LastIndex at startup, and
// just before it deletes the whole log after installing a snapshot. DeleteRange uses the recorded
// result to recognize that deletion.
//
// The library also calls LastIndex before taking a snapshot. If it finds a conflicting suffix right
// after that, DeleteRange may wrongly keep the suffix once. The following append then fails, and
// the next attempt deletes the suffix.
func (l *logStore) LastIndex() (uint64, error) {
	last, err := l.LogStore.LastIndex()
	l.configMu.Lock()
	defer l.configMu.Unlock()
	l.reportedLast = last
	return last, err
}

// DeleteRange deletes a prefix or a suffix of the log.
//
// When the raft library installs a snapshot into a monotonic store, it deletes the whole log,
// including acknowledged entries that follow the snapshot. The quorum would lose those entries. The
// library also still expects them to exist, so it would panic when applying them, and again at
// every start.
//
// DeleteRange therefore keeps the entries after the snapshot if the log contains the snapshot's
// last entry or starts right after that entry (Ongaro, "Consensus: Bridging Theory and Practice",
// section 5.3).
func (l *logStore) DeleteRange(from, to uint64) error {
	end, all := l.snapshotEnd(to)
	switch {
	case all && from == end.index+1:
		return nil
	case all && from <= end.index && end.index < to && l.has(end):
		to = end.index
	}
	last, err := l.LogStore.LastIndex()
	if err != nil {
		return err
	}
	if err := l.writes.do(func() error { return l.LogStore.DeleteRange(from, to) }); err != nil {
		return err
	}
	l.size.remove(from, to, to >= last)
	l.configMu.Lock()
	defer l.configMu.Unlock()
	l.tail = slices.DeleteFunc(l.tail, func(c configuration) bool { return from <= c.index && c.index <= to })
	return nil
}

// snapshotEnd returns the last entry of the latest snapshot. It also reports whether a deletion up
// to index to is the raft library clearing the whole log after installing that snapshot.
func (l *logStore) snapshotEnd(to uint64) (end entry, all bool) {
	l.configMu.Lock()
	defer l.configMu.Unlock()
	all = l.reportedLast == to && to > 0
	l.reportedLast = 0
	return l.covered, all
}

func (l *logStore) has(e entry) bool {
	var log raft.Log
	return l.LogStore.GetLog(e.index, &log) == nil && log.Term == e.term
}

func (l *logStore) recordConfig(log *raft.Log) {
	if log.Type != raft.LogConfiguration {
		return
	}
	l.configMu.Lock()
	defer l.configMu.Unlock()
	if n := len(l.tail); n == 0 || l.tail[n-1].index < log.Index {
		l.tail = append(l.tail, configuration{log.Index, raft.DecodeConfiguration(log.Data).Servers})
		if len(l.tail) > 8 { // at most one is uncommitted
			l.tail = slices.Delete(l.tail, 0, 1)
		}
	}
}

// recordSnapshotEnd records the last entry of a snapshot. The snapshot must be durable, because
// DeleteRange deletes the entries that it covers. Only the highest index is kept, because a newer
// local snapshot may finish while an older one is still being installed.
func (l *logStore) recordSnapshotEnd(end entry) {
	l.configMu.Lock()
	defer l.configMu.Unlock()
	if end.index > l.covered.index {
		l.covered = end
	}
}

func (l *logStore) recordSnapshotConfig(c configuration) {
	l.configMu.Lock()
	defer l.configMu.Unlock()
	if c.index > l.base.index {
		l.base = c
	}
}

// latest returns the latest configuration, which may be uncommitted.
func (l *logStore) latest() configuration {
	l.configMu.Lock()
	defer l.configMu.Unlock()
	if n := len(l.tail); n > 0 && l.tail[n-1].index > l.base.index {
		return l.tail[n-1]
	}
	return l.base
}

// snapshots wraps a snapshot store to report each snapshot's configuration and last entry to the
// logStore.
type snapshots struct {
	raft.SnapshotStore
	logs *logStore
}

func (s snapshots) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, configIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, c, configIndex, t)
	if err != nil {
		return nil, err
	}
	s.logs.recordSnapshotConfig(configuration{configIndex, c.Servers})
	return &trackingSink{SnapshotSink: sink, logs: s.logs, end: entry{index, term}}, nil
}

// trackingSink notifies the logStore when its snapshot is durable.
type trackingSink struct {
	raft.SnapshotSink
	logs  *logStore
	end   entry
	bytes int64
}

func (s *trackingSink) Write(b []byte) (int, error) {
	n, err := s.SnapshotSink.Write(b)
	s.bytes += int64(n)
	return n, err
}

func (s *trackingSink) Close() error {
	err := s.SnapshotSink.Close()
	if err == nil {
		s.logs.size.snapshot(s.bytes)
		s.logs.recordSnapshotEnd(s.end)
	}
	return err
}
