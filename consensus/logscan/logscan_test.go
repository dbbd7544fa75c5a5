package logscan

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

// write opens the log in dir with the library alone, as released builds do, and calls do.
func write(t testing.TB, dir string, segmentSize int, do func(*wal.WAL)) {
	t.Helper()
	w, err := wal.Open(dir, wal.WithSegmentSize(segmentSize))
	if err != nil {
		t.Fatal(err)
	}
	do(w)
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
}

// appendEach appends entries of 200 bytes, one per batch.
func appendEach(t testing.TB, w *wal.WAL, from, to, term uint64) {
	t.Helper()
	for index := from; index <= to; index++ {
		if err := w.StoreLog(&raft.Log{Index: index, Term: term, Data: bytes.Repeat([]byte{byte(index)}, 200)}); err != nil {
			t.Fatal(err)
		}
	}
}

func scan(t testing.TB, dir string) *Log {
	t.Helper()
	l, err := Scan(dir)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func positions(t testing.TB, l *Log, from uint64) (all []Position) {
	t.Helper()
	for e, err := range l.Entries(from) {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, Position{Term: e.Term, Index: e.Index})
	}
	return all
}

func span(from, to, term uint64) (all []Position) {
	for index := from; index <= to; index++ {
		all = append(all, Position{Term: term, Index: index})
	}
	return all
}

func readFile(t testing.TB, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// zeroEntry zeroes the data of an entry in the first segment.
func zeroEntry(t testing.TB, dir string, index byte) {
	t.Helper()
	path := filepath.Join(dir, scan(t, dir).Segments[0].Name)
	data := readFile(t, path)
	at := bytes.Index(data, bytes.Repeat([]byte{index}, 200))
	clear(data[at-13 : at+200]) // includes the frame header
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestScanFollowsRotationAndTruncation(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, 1024, func(w *wal.WAL) {
		appendEach(t, w, 1, 14, 1)
		if err := w.DeleteRange(7, 14); err != nil {
			t.Fatal(err)
		}
		appendEach(t, w, 7, 9, 2)
	})

	l := scan(t, dir)
	if diff := cmp.Diff(slices.Concat(span(3, 6, 1), span(7, 9, 2)), positions(t, l, 3)); diff != "" {
		t.Errorf("entries (-want +got):\n%s", diff)
	}
	if l.LastIndex() != 9 || len(l.Damage()) > 0 {
		t.Errorf("got last index %d and damage %v, want 9 and none", l.LastIndex(), l.Damage())
	}
}

func TestScanContinuesAfterDamage(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, 8192, func(w *wal.WAL) { appendEach(t, w, 1, 9, 1) })
	zeroEntry(t, dir, 5)

	l := scan(t, dir)
	if diff := cmp.Diff(slices.Concat(span(1, 4, 1), span(6, 9, 1)), positions(t, l, 0)); diff != "" {
		t.Errorf("entries (-want +got):\n%s", diff)
	}
	if damage := l.Damage(); len(damage) != 1 || damage[0].Reason != "entry 5 is damaged or missing" {
		t.Errorf("got damage %v, want entry 5", damage)
	}
}

func TestScanReportsMissingSegment(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, 1024, func(w *wal.WAL) { appendEach(t, w, 1, 14, 1) })
	if err := os.Remove(filepath.Join(dir, scan(t, dir).Segments[1].Name)); err != nil {
		t.Fatal(err)
	}
	if damage := scan(t, dir).Damage(); len(damage) != 1 {
		t.Errorf("got damage %v, want one gap", damage)
	}
}

func TestTornLastWriteIsNotDamage(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, 8192, func(w *wal.WAL) { appendEach(t, w, 1, 9, 1) })
	zeroEntry(t, dir, 9)

	if l := scan(t, dir); l.LastIndex() != 8 || len(l.Damage()) > 0 {
		t.Errorf("got last index %d and damage %v, want 8 and none", l.LastIndex(), l.Damage())
	}
}

// A released build continues at the point of damage, and leaves the later batches in the file.
func TestStaleBatchesAreNotDamage(t *testing.T) {
	for name, tc := range map[string]struct {
		rewrite []Position
	}{
		"a single server in a new term":            {span(5, 6, 2)},
		"a follower that gets the entries at once": {span(5, 20, 1)},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			write(t, dir, 8192, func(w *wal.WAL) { appendEach(t, w, 1, 20, 1) })
			zeroEntry(t, dir, 5)
			write(t, dir, 8192, func(w *wal.WAL) {
				var logs []*raft.Log
				for _, p := range tc.rewrite {
					logs = append(logs, &raft.Log{Index: p.Index, Term: p.Term, Data: make([]byte, 100)})
				}
				if err := w.StoreLogs(logs); err != nil {
					t.Fatal(err)
				}
			})

			l := scan(t, dir)
			if s := l.Segments[0]; s.Used-s.End < 1000 {
				t.Fatalf("the file has only %d stale bytes", s.Used-s.End)
			}
			if diff := cmp.Diff(slices.Concat(span(1, 4, 1), tc.rewrite), positions(t, l, 0)); diff != "" || len(l.Damage()) > 0 {
				t.Errorf("got damage %v and entries (-want +got):\n%s", l.Damage(), diff)
			}
		})
	}
}

// badDisk fails to read its second block.
type badDisk []byte

func (d badDisk) ReadAt(p []byte, offset int64) (int, error) {
	if offset < 2*blockSize {
		return copy(p, d[offset:max(offset, blockSize)]), &os.PathError{Op: "read", Err: syscall.EIO}
	}
	return copy(p, d[offset:]), nil
}

func TestUnreadableBlockIsDamage(t *testing.T) {
	for last, unreadable := range map[uint64]bool{20: true, 50: false} {
		dir := t.TempDir()
		write(t, dir, 4*blockSize, func(w *wal.WAL) { appendEach(t, w, 1, last, 1) })
		s := Segment{Name: scan(t, dir).Segments[0].Name, BaseIndex: 1}

		data := make([]byte, 4*blockSize)
		if err := s.readBlocks(badDisk(readFile(t, filepath.Join(dir, s.Name))), data); err != nil {
			t.Fatal(err)
		}
		s.parse(data, func(entry) bool { return true })
		if len(s.Damage) == 0 || s.Damage[0].Offset != blockSize || s.Unreadable != unreadable {
			t.Errorf("%d entries: got damage %v and Unreadable = %v, want the second block and %v", last, s.Damage, s.Unreadable, unreadable)
		}
	}
}

func FuzzSegment(f *testing.F) {
	dir := f.TempDir()
	write(f, dir, 1024, func(w *wal.WAL) { appendEach(f, w, 1, 6, 1) })
	sealed := readFile(f, filepath.Join(dir, scan(f, dir).Segments[0].Name))
	f.Add(sealed)
	f.Add(sealed[:600])
	f.Add(slices.Concat(sealed[:264], make([]byte, 64), sealed[328:]))

	f.Fuzz(func(t *testing.T, data []byte) {
		decodeEntry(data) // random data rarely passes a checksum

		s := Segment{BaseIndex: 1}
		var last, count uint64
		s.parse(data, func(e entry) bool {
			var want raft.Log
			if err := new(wal.BinaryCodec).Decode(e.encoded, &want); err != nil || !cmp.Equal(&want, e.clone()) {
				t.Fatalf("got entry %+v, the library decodes %+v, %v", e.log, want, err)
			}
			if e.log.Index <= last {
				t.Fatalf("entry %d follows entry %d", e.log.Index, last)
			}
			last = e.log.Index
			count++
			return true
		})
		if hasGap := count != last; hasGap != (len(s.Damage) > 0) || s.End > int64(len(data)) {
			t.Fatalf("got %d entries up to index %d and byte %d, and damage %v", count, last, s.End, s.Damage)
		}
	})
}
