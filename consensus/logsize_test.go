package consensus

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// logUsage returns the size of the log by reading all of it.
func logUsage(t *testing.T, store raft.LogStore) (bytes int64, entries uint64) {
	t.Helper()
	first, err := store.FirstIndex()
	if err != nil {
		t.Fatal(err)
	}
	last, err := store.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	for i := first; i <= last && i > 0; i++ {
		var log raft.Log
		if err := store.GetLog(i, &log); err != nil {
			t.Fatal(err)
		}
		bytes += sizeOf(&log)
		entries++
	}
	return bytes, entries
}

// noise returns n incompressible bytes.
func noise(n int) []byte {
	b := make([]byte, n)
	r := rand.NewPCG(1, uint64(n))
	for i := range b {
		b[i] = byte(r.Uint64())
	}
	return b
}

// Rewriting a 0.9 MB object grows the log quickly, while the state stays at 0.9 MB.
func TestLogCompactedBySize(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("too slow under the race detector")
	}
	inBubble(t, func(t *testing.T, c *cluster) {
		disk := newDisk()
		n := c.start("n1", disk, withBootstrap)
		c.leader()
		body := noise(900 << 10)
		var version int64
		for i := range 120 {
			body[i] ^= 1
			version = int64(c.commit(n, put("big", string(body), version)))
		}
		time.Sleep(time.Minute) // virtual time
		if bytes, entries := logUsage(t, disk); bytes > minLogBytes || entries < 5 {
			t.Errorf("log has %d bytes in %d entries, want at most %d bytes and at least 5 trailing entries", bytes, entries, minLogBytes)
		}
	})
}

// The size tracked incrementally and the size measured from scratch must both match the log.
func TestLogSizeTracksChanges(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 7))
	store := raft.NewInmemStore()
	size := newLogSize()
	next := uint64(1)
	for step := range 400 {
		first, _ := store.FirstIndex()
		switch r.IntN(10) {
		case 0: // compaction
			if next-first > 10 {
				to := first + uint64(r.IntN(int(next-first)/2))
				if err := store.DeleteRange(first, to); err != nil {
					t.Fatal(err)
				}
				size.remove(first, to, false)
			}
		case 1: // a conflict
			if next-first > 10 {
				from := next - 1 - uint64(r.IntN(3))
				if err := store.DeleteRange(from, next-1); err != nil {
					t.Fatal(err)
				}
				size.remove(from, next-1, true)
				next = from
			}
		default:
			log := &raft.Log{Index: next, Data: make([]byte, r.IntN(300<<10))}
			if err := store.StoreLog(log); err != nil {
				t.Fatal(err)
			}
			size.add([]*raft.Log{log})
			next++
		}
		fresh := newLogSize()
		if err := fresh.measure(store); err != nil {
			t.Fatal(err)
		}
		bytes, _ := logUsage(t, store)
		first, _ = store.FirstIndex()
		for name, s := range map[string]*logSize{"tracked": size, "measured": fresh} {
			over, trailing := s.surplus(first, next-1)
			if slack := int64(1 << 20); over != (bytes > minLogBytes) && (bytes > minLogBytes+slack || bytes < minLogBytes-slack) {
				t.Fatalf("step %d, %s: surplus() reports over = %t with %d bytes, want true only above minLogBytes", step, name, over, bytes)
			}
			if over && trailing*(150<<10) > minLogBytes {
				t.Fatalf("step %d, %s: too many trailing entries: %d of about 150 KB each", step, name, trailing)
			}
		}
	}
}
