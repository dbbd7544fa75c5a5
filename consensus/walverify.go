package consensus

import (
	"errors"
	"fmt"
	"io"
	"sync"

	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/skein-dev/skein/consensus/logscan"
)

// verifyingFiler opens segments that verify each entry when it is read. The library verifies none,
// so a leader would send an entry that the disk has changed to its followers. The files have only a
// checksum for each batch, so those of the entries are kept in memory.
type verifyingFiler struct {
	*segment.Filer
	scanned  map[string][]uint32 // checksums by file name; used only while the log is being opened
	onDamage func(*DamageError)
}

func newVerifyingFiler(dir string, scanned *logscan.Log, onDamage func(*DamageError)) *verifyingFiler {
	f := &verifyingFiler{Filer: segment.NewFiler(dir, walfs.New()), scanned: map[string][]uint32{}, onDamage: onDamage}
	for _, s := range scanned.Segments {
		f.scanned[s.Name] = s.Sums
	}
	return f
}

func (f *verifyingFiler) sums(info types.SegmentInfo) *entrySums {
	name := segment.FileName(info)
	sums := &entrySums{file: name, base: info.BaseIndex, onDamage: f.onDamage, values: f.scanned[name]}
	delete(f.scanned, name)
	return sums
}

func (f *verifyingFiler) Open(info types.SegmentInfo) (types.SegmentReader, error) {
	r, err := f.Filer.Open(info)
	if err != nil {
		return nil, err
	}
	return verifyingReader{r, f.sums(info)}, nil
}

func (f *verifyingFiler) RecoverTail(info types.SegmentInfo) (types.SegmentWriter, error) {
	w, err := f.Filer.RecoverTail(info)
	if err != nil {
		return nil, err
	}
	return verifyingWriter{w, f.sums(info)}, nil
}

func (f *verifyingFiler) Create(info types.SegmentInfo) (types.SegmentWriter, error) {
	w, err := f.Filer.Create(info)
	if err != nil {
		return nil, err
	}
	return verifyingWriter{w, f.sums(info)}, nil
}

type verifyingReader struct {
	types.SegmentReader
	sums *entrySums
}

func (r verifyingReader) GetLog(index uint64) (*types.PooledBuffer, error) {
	return r.sums.read(r.SegmentReader, index)
}

type verifyingWriter struct {
	types.SegmentWriter
	sums *entrySums
}

func (w verifyingWriter) GetLog(index uint64) (*types.PooledBuffer, error) {
	return w.sums.read(w.SegmentWriter, index)
}

// Append records the checksums first, because the entries are readable before it returns.
func (w verifyingWriter) Append(entries []types.LogEntry) error {
	w.sums.add(entries, w.LastIndex())
	return w.SegmentWriter.Append(entries)
}

// entrySums holds the checksums of a segment's entries.
type entrySums struct {
	file     string
	base     uint64
	onDamage func(*DamageError)

	mu     sync.Mutex
	values []uint32
}

// add records the entries that follow the index last, which is 0 in an empty segment. They replace
// those of a failed write.
func (s *entrySums) add(entries []types.LogEntry, last uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	written := max(last+1, s.base) - s.base
	s.values = s.values[:min(written, uint64(len(s.values)))]
	for _, e := range entries {
		s.values = append(s.values, logscan.Checksum(e.Data))
	}
}

func (s *entrySums) matches(index uint64, data []byte) bool {
	sum := logscan.Checksum(data)
	s.mu.Lock()
	defer s.mu.Unlock()
	i := index - s.base
	return i < uint64(len(s.values)) && s.values[i] == sum
}

func (s *entrySums) read(r types.SegmentReader, index uint64) (*types.PooledBuffer, error) {
	buf, err := r.GetLog(index)
	if err == nil && s.matches(index, buf.Bs) {
		return buf, nil
	}

	reason := "does not match its checksum"
	switch {
	case err == nil:
		_ = buf.Close() // only releases a buffer
	case errors.Is(err, types.ErrCorrupt), errors.Is(err, io.EOF), logscan.IsMediumError(err):
		reason = "is unreadable"
	default:
		return nil, err
	}
	damage := &DamageError{Findings: []string{fmt.Sprintf("%s: entry %d %s", s.file, index, reason)}}
	s.onDamage(damage)
	return nil, damage
}
