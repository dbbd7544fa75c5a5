package replication

import (
	"bytes"
	"errors"
	"math"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestKeepalive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keepalives := 0
		ctx := withKeepalive(t.Context(), func() { keepalives++ })
		for range 100 {
			time.Sleep(time.Second / 4)
			if err := checkpoint(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if keepalives != 5 {
			t.Errorf("sent %d keepalives in 25 s, want 5", keepalives)
		}
	})
}

func TestHugeSparseFile(t *testing.T) {
	a := volumeWith(t, "v1", 1, nil)
	path := a.volumePath("v1", dataDir, "hole")
	write(t, path, "x")
	if err := os.Truncate(path, maxFileSize+1); err != nil {
		t.Skip(err) // not supported by this file system
	}
	b := Open(memoryDir(t))
	if _, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1}); err == nil {
		t.Error("transfer succeeded, want an error")
	}
	if err := os.Truncate(path, 1<<30); err != nil {
		t.Fatal(err)
	}
	copyOnce(t, b, a)
	if info, err := os.Stat(b.replicaPath("v1", dataDir, "hole")); err != nil || info.Size() != 1<<30 {
		t.Errorf("Stat of the replicated file = %v, %v; want a size of 1 GiB", info, err)
	}
}

// FuzzReceive sends arbitrary data after the hello. The receiver must fail and keep its replica.
func FuzzReceive(f *testing.F) {
	records := &recordWriter{emit: func(b []byte) error {
		f.Add(append(frameCompressed(frameRecords, b), frameJSON(frameEnd, trailer{})...))
		return nil
	}}
	if err := errors.Join(records.file("a", 20000, true), records.data(0, make([]byte, minBlock)), records.zero(minBlock, 20000-minBlock), records.flush()); err != nil {
		f.Fatal(err)
	}
	f.Add(frameCompressed(frameChanges, (&entry{path: "../a", mode: 0o100600}).appendTo([]byte{changeSet}, false)))
	f.Add([]byte{frameRecords, 0xff, 0xff, 0xff, 0xff})
	a := volumeWith(f, "v1", 1, map[string]string{"a": "one"})
	b := Open(memoryDir(f))
	if _, err := b.copyOne(f.Context(), a, single{ID: "v1", Generation: 1}); err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, sent []byte) {
		in := bytes.NewReader(append(frameJSON(frameHello, helloMsg{Protocol: protocolVersion, ID: "v1", Generation: 1}), sent...))
		if _, err := b.Receive(t.Context(), readOnlyConn{in}, Target{ID: "v1"}); err == nil {
			t.Error("Receive accepted invalid data")
		}
		wantText(t, b.replicaPath("v1", dataDir, "a"), "one")
	})
}

// readOnlyConn is a connection that discards writes.
type readOnlyConn struct{ *bytes.Reader }

func (readOnlyConn) Write(b []byte) (int, error) { return len(b), nil }
func (readOnlyConn) Close() error                { return nil }

func TestBuildRejectsOutOfRangeWrites(t *testing.T) {
	const huge = math.MaxInt64 &^ (minBlock - 1)
	b := newBuild(nil, nil)
	if err := b.file("f", 2*minBlock, true); err != nil {
		t.Fatal(err)
	}
	for _, part := range [][2]int64{{huge, minBlock}, {minBlock, huge}, {0, huge}, {-minBlock, minBlock}, {2 * minBlock, minBlock}} {
		if err := b.zero(part[0], part[1]); !errors.Is(err, errProtocol) {
			t.Errorf("zero(%d, %d) = %v, want errProtocol", part[0], part[1], err)
		}
	}
	if err := b.data(huge, make([]byte, minBlock)); !errors.Is(err, errProtocol) {
		t.Errorf("data far beyond the end = %v, want errProtocol", err)
	}
	if err := b.data(minBlock, make([]byte, minBlock)); err != nil {
		t.Errorf("data at the end: %v", err)
	}
}
