package consensus

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/internal/signals/notify"
)

// The size of the log on disk is limited to logPerState times the size of a snapshot, or to
// minLogBytes if that is larger. The raft library limits only the number of entries, but an entry
// can be anywhere from a hundred bytes to a megabyte. Compaction shrinks the log to half of the
// limit, so that followers can still catch up from the log after a short outage.
const (
	minLogBytes   = 16 << 20
	logPerState   = 4
	entryOverhead = 64 // approximate bytes per entry, excluding its data
)

// logSize tracks the size of the log from any index to its end, with a resolution of markBytes.
type logSize struct {
	mu            sync.Mutex
	snapshotBytes int64 // size of the latest snapshot
	end           int64 // offset of the end of the log, from an arbitrary origin
	marks         []mark
	notifiedAt    int64         // value of end when grown was last signaled
	grown         notify.Signal // signaled when the log grows by an eighth of the limit
}

// mark records the offset at which an entry ends.
type mark struct {
	index  uint64
	offset int64
}

const markBytes = 64 << 10

func newLogSize() *logSize { return &logSize{grown: notify.New()} }

func sizeOf(log *raft.Log) int64 { return int64(len(log.Data)+len(log.Extensions)) + entryOverhead }

// limit returns the maximum size of the log in bytes.
func (l *logSize) limit() int64 { return max(minLogBytes, logPerState*l.snapshotBytes) }

// measure initializes the marks from an existing log. It reads backward from the last entry until
// it reaches the limit.
func (l *logSize) measure(store raft.LogStore) error {
	first, err := store.FirstIndex()
	if err != nil {
		return err
	}
	last, err := store.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	size := int64(0)
	l.marks = []mark{{last, 0}}
	for index := last; index >= first && index > 0 && size <= l.limit(); index-- {
		var log raft.Log
		if err := store.GetLog(index, &log); err != nil {
			return err
		}
		size += sizeOf(&log)
		if l.marks[len(l.marks)-1].offset+size >= markBytes || size > l.limit() || index == first {
			l.marks = append(l.marks, mark{index - 1, -size})
		}
	}
	slices.Reverse(l.marks)
	l.signal()
	return nil
}

// add accounts for appended entries.
func (l *logSize) add(logs []*raft.Log) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, log := range logs {
		if len(l.marks) == 0 {
			l.marks = append(l.marks, mark{log.Index - 1, l.end})
		}
		l.end += sizeOf(log)
		if l.end-l.marks[len(l.marks)-1].offset >= markBytes {
			l.marks = append(l.marks, mark{log.Index, l.end})
		}
	}
	if l.end-l.notifiedAt >= l.limit()/8 {
		l.signal()
	}
}

func (l *logSize) signal() {
	l.notifiedAt = l.end
	l.grown.Notify()
}

// remove accounts for deleted entries. They are a suffix of the log if last is set, and otherwise a
// prefix.
func (l *logSize) remove(from, to uint64, last bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !last {
		l.marks = slices.DeleteFunc(l.marks, func(m mark) bool { return m.index < to })
		return
	}
	l.marks = slices.DeleteFunc(l.marks, func(m mark) bool { return m.index >= from })
	if n := len(l.marks); n > 0 {
		l.end = l.marks[n-1].offset
	}
	l.notifiedAt = min(l.notifiedAt, l.end)
}

func (l *logSize) snapshot(bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.snapshotBytes = bytes
}

// before returns the index of the newest entry that lies more than the given number of bytes before
// the end of the log, or 0 if there is no such entry.
func (l *logSize) before(bytes int64) uint64 {
	for i, m := range l.marks {
		if l.end-m.offset <= bytes {
			if i == 0 {
				return 0
			}
			return m.index
		}
	}
	if len(l.marks) == 0 {
		return 0
	}
	return l.marks[len(l.marks)-1].index
}

// surplus reports whether the log exceeds its limit, and how many trailing entries compaction
// should keep.
func (l *logSize) surplus(first, last uint64) (over bool, trailing uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	over = first > 0 && first <= l.before(l.limit())
	if keep := l.before(l.limit() / 2); keep > 0 && keep < last {
		return over, last - keep
	}
	return over, last
}

// limitLogSize compacts the log whenever it exceeds its limit, until ctx is done.
func (n *Node) limitLogSize(ctx context.Context, r *raft.Raft) {
	var retry <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.logs.size.grown:
		case <-retry:
		}
		retry = nil
		first, err1 := n.cfg.Log.FirstIndex()
		last, err2 := n.cfg.Log.LastIndex()
		if err := errors.Join(err1, err2); err != nil {
			n.log.WarnContext(ctx, "failed to determine Raft log size", "err", err)
			continue
		}
		over, trailing := n.logs.size.surplus(first, last)
		n.reloading.Lock()
		rc := r.ReloadableConfig()
		rc.TrailingLogs = min(n.cfg.TrailingLogs, max(trailing, 1))
		err := r.ReloadConfig(rc)
		n.reloading.Unlock()
		if err != nil || !over {
			continue
		}
		if err := r.Snapshot().Error(); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) && ctx.Err() == nil {
			n.log.InfoContext(ctx, "Raft log compaction postponed", "err", err)
			retry = time.After(n.cfg.SnapshotInterval)
		}
	}
}
