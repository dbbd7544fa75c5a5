// Package logscan reads the segment files of a Raft log and verifies their checksums. It does not
// need the log's metadata and never writes, so it is safe to use on a damaged log.
//
// The raft-wal library, which writes the files, verifies only the last write, and takes the first
// frame that it cannot read for the end of the log.
package logscan

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"slices"

	"github.com/hashicorp/raft"
)

// A Log is the content of a log directory.
type Log struct {
	// Segments are in the order of their creation. They include files that the library no longer
	// uses but has not deleted yet.
	Segments []Segment

	dir string
}

// Damage is a part of a file that was written completely and can no longer be read.
type Damage struct {
	File   string // name within the log directory
	Offset int64
	Reason string
}

func (d Damage) String() string { return fmt.Sprintf("%s at byte %d: %s", d.File, d.Offset, d.Reason) }

// A Position identifies a log entry.
type Position struct{ Term, Index uint64 }

// Before reports whether a log that ends at p is less up to date than one that ends at other.
func (p Position) Before(other Position) bool {
	return cmp.Or(cmp.Compare(p.Term, other.Term), cmp.Compare(p.Index, other.Index)) < 0
}

const nameFormat = "%020d-%016x.wal" // base index and ID

// Scan reads all segments in dir. A missing directory is an empty log. Blocks that the disk cannot
// read are damage, not errors.
func Scan(dir string) (*Log, error) {
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list log segments: %w", err)
	}

	l := &Log{dir: dir}
	var r reader
	for _, file := range files {
		s := Segment{Name: file.Name()}
		_, err := fmt.Sscanf(s.Name, nameFormat, &s.BaseIndex, &s.ID)
		if err != nil || s.BaseIndex == 0 || s.Name != fmt.Sprintf(nameFormat, s.BaseIndex, s.ID) {
			continue
		}

		data, err := r.read(dir, &s)
		if errors.Is(err, fs.ErrNotExist) {
			continue // a running node has compacted its log
		}
		if err != nil {
			return nil, err
		}
		s.parse(data, func(entry) bool { return true })
		l.Segments = append(l.Segments, s)
	}
	slices.SortFunc(l.Segments, func(a, b Segment) int { return cmp.Compare(a.ID, b.ID) })
	return l, nil
}

// With returns the log that consists of other segments of the same directory.
func (l *Log) With(segments []Segment) *Log { return &Log{Segments: segments, dir: l.dir} }

// limit returns the first index that a later segment has taken over from the i-th. The library
// deletes the end of the log by starting a new segment there.
func (l *Log) limit(i int) uint64 {
	limit := ^uint64(0)
	for _, later := range l.Segments[i+1:] {
		limit = min(limit, later.BaseIndex)
	}
	return limit
}

// Entries returns the verified entries from an index on, in ascending order. It continues after
// damage, so the indexes may have gaps. The last entries may never have been committed.
func (l *Log) Entries(from uint64) iter.Seq2[*raft.Log, error] {
	return func(yield func(*raft.Log, error) bool) {
		var r reader
		for i, scanned := range l.Segments {
			limit := l.limit(i)
			if scanned.Last.Index < from || scanned.BaseIndex >= limit {
				continue
			}

			s := Segment{Name: scanned.Name, ID: scanned.ID, BaseIndex: scanned.BaseIndex}
			data, err := r.read(l.dir, &s)
			if err != nil {
				yield(nil, err)
				return
			}

			more := true
			s.parse(data, func(e entry) bool {
				if from <= e.log.Index && e.log.Index < limit {
					more = yield(e.clone(), nil)
				}
				return more
			})
			if !more {
				return
			}
		}
	}
}

// LastIndex returns the index of the last verified entry, which may follow damage. It returns 0 if
// there is none.
func (l *Log) LastIndex() uint64 {
	var last uint64
	for i, s := range l.Segments {
		if limit := l.limit(i); s.BaseIndex < limit {
			last = max(last, min(s.Last.Index, limit-1))
		}
	}
	return last
}

// Damage returns the damage that the files themselves prove. Damage to the last write, or a loss of
// the log's end, cannot be told from a torn write and is not included. The missing entries may be
// covered by a snapshot.
func (l *Log) Damage() []Damage {
	var all []Damage
	for i, s := range l.Segments {
		limit := l.limit(i)
		if s.BaseIndex >= limit {
			continue
		}
		all = append(all, s.Damage...)

		// A new log starts with an empty segment, which is replaced if the first index is not 1.
		isPlaceholder := s.ID == 0 && s.Used == 0
		next := max(s.BaseIndex, s.Last.Index+1)
		if i < len(l.Segments)-1 && next < limit && !isPlaceholder {
			all = append(all, Damage{File: s.Name, Offset: s.End, Reason: lostEntries(next, limit-1)})
		}
	}
	return all
}

func lostEntries(first, last uint64) string {
	if first == last {
		return fmt.Sprintf("entry %d is damaged or missing", first)
	}
	return fmt.Sprintf("entries %d to %d are damaged or missing", first, last)
}
