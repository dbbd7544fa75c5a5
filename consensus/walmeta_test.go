package consensus

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// fillSegment fills one segment and returns the last index. It uses several batches so that the
// last one can be torn.
func fillSegment(t *testing.T, s *Stores) uint64 {
	t.Helper()
	index := uint64(0)
	for size := 0; size < segmentSize; size += 512 << 10 {
		index++
		log := &raft.Log{Index: index, Term: 1, Data: make([]byte, 512<<10)}
		log.Data[0] = byte(index)
		log.Data[len(log.Data)-1] = 0xee
		if err := s.Log.StoreLog(log); err != nil {
			t.Fatal(err)
		}
	}
	return index
}

// checkRecovery verifies that the log ends at last, has the expected entries and accepts appends.
func checkRecovery(t *testing.T, dir string, last uint64) {
	t.Helper()
	for range 2 { // the second pass reopens the result of the first
		s, err := OpenStores(dir, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := s.Log.LastIndex(); err != nil || got != last {
			t.Fatalf("log ends at %d (%v), want %d", got, err, last)
		}
		for index := uint64(1); index <= last; index++ {
			var log raft.Log
			if err := s.Log.GetLog(index, &log); err != nil || log.Data[0] != byte(index) {
				t.Fatalf("entry %d: %v", index, err)
			}
		}
		last++
		if err := s.Log.StoreLog(&raft.Log{Index: last, Term: 2, Data: []byte{byte(last), 1}}); err != nil {
			t.Fatalf("append entry %d: %v", last, err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// The test simulates a crash between sealing a segment and recording that in the metadata, by
// restoring the old metadata file.
func TestWALRecoversFromInterruptedRotation(t *testing.T) {
	dir := t.TempDir()
	last := halfRotated(t, dir)
	checkRecovery(t, dir, last)
}

func TestWALRecoversFromTornSeal(t *testing.T) {
	for name, damage := range map[string]func([]byte, int){
		"payload of the last batch": func(file []byte, at int) { file[at] ^= 0xff },
		"commit mark":               func(file []byte, _ int) { zeroLastFrame(file) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			last := halfRotated(t, dir)
			path := segments(t, dir)[0]
			file, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			damage(file, lastMark(file))
			if err := os.WriteFile(path, file, 0o600); err != nil {
				t.Fatal(err)
			}
			checkRecovery(t, dir, last-1) // the torn batch was never acknowledged
		})
	}
}

// halfRotated creates a log in dir whose segment is sealed in its file but not in the metadata. It
// returns the last index.
func halfRotated(t *testing.T, dir string) uint64 {
	t.Helper()
	s, err := OpenStores(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	meta := filepath.Join(dir, "log", "wal-meta.db")
	before, err := os.ReadFile(meta)
	if err != nil {
		t.Fatal(err)
	}
	last := fillSegment(t, s)
	if err := os.Remove(filepath.Join(dir, "watermark")); err != nil { // it proves that the last write was complete
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(meta, before, 0o600); err != nil {
		t.Fatal(err)
	}
	return last
}

func segments(t *testing.T, dir string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "log", "*.wal"))
	if err != nil || len(paths) == 0 {
		t.Fatalf("no log segments: %v", err)
	}
	return paths
}

// lastMark returns the offset of the last byte of the last entry.
func lastMark(file []byte) int {
	at := len(file) - 1
	for file[at] != 0xee {
		at--
	}
	return at
}

// zeroLastFrame zeroes the last 8 bytes written, the commit mark, as if they had not reached the
// disk.
func zeroLastFrame(file []byte) {
	end := len(file)
	for file[end-1] == 0 {
		end--
	}
	end = (end + 7) / 8 * 8
	clear(file[end-8 : end])
}
