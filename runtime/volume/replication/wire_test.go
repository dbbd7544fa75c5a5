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

func TestWhoWorksForLongSaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		said := 0
		ctx := withAlive(t.Context(), func() { said++ })
		for range 100 {
			time.Sleep(time.Second / 4)
			if err := alive(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if said != 5 {
			t.Errorf("in 25 s it was said %d times, want 5", said)
		}
	})
}

func TestAFileThatIsAllHoleTakesNoMemory(t *testing.T) {
	a := volumeWith(t, "v1", 1, nil)
	path := a.volume("v1", dataDir, "hole")
	write(t, path, "x")
	if err := os.Truncate(path, mostSize+1); err != nil {
		t.Skip(err) // not on this file system
	}
	b := Open(memoryDir(t))
	if _, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1}); err == nil {
		t.Error("it was copied")
	}
	if err := os.Truncate(path, 1<<30); err != nil {
		t.Fatal(err)
	}
	copyOnce(t, b, a)
	if info, err := os.Stat(b.copy("v1", dataDir, "hole")); err != nil || info.Size() != 1<<30 {
		t.Errorf("the copy: got %v, %v", info, err)
	}
}

// FuzzReceive sends anything instead of a copy. The receiver must tell, and keep what it has.
func FuzzReceive(f *testing.F) {
	records := &packer{full: func(b []byte) error {
		f.Add(append(framePacked(frameRecords, b), frameJSON(frameEnd, ending{})...))
		return nil
	}}
	if err := errors.Join(records.file("a", 20000, true), records.data(0, make([]byte, minBlock)), records.zero(minBlock, 20000-minBlock), records.flush()); err != nil {
		f.Fatal(err)
	}
	f.Add(framePacked(frameChanges, (&entry{path: "../a", mode: 0o100600}).appendTo([]byte{changeSet}, false)))
	f.Add([]byte{frameRecords, 0xff, 0xff, 0xff, 0xff})
	a := volumeWith(f, "v1", 1, map[string]string{"a": "one"})
	b := Open(memoryDir(f))
	if _, err := b.copyOne(f.Context(), a, single{ID: "v1", Generation: 1}); err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, sent []byte) {
		in := bytes.NewReader(append(frameJSON(frameHello, greeting{Protocol: protocolBuild, ID: "v1", Generation: 1}), sent...))
		if _, err := b.Receive(t.Context(), conversation{in}, Target{ID: "v1"}); err == nil {
			t.Error("it was taken")
		}
		wantText(t, b.copy("v1", dataDir, "a"), "one")
	})
}

// A conversation in which nobody listens.
type conversation struct{ *bytes.Reader }

func (conversation) Write(b []byte) (int, error) { return len(b), nil }
func (conversation) Close() error                { return nil }

func TestWhatIsSentOfAFileStaysInIt(t *testing.T) {
	const most = math.MaxInt64 &^ (minBlock - 1)
	b := newBuild(nil, nil)
	if err := b.file("f", 2*minBlock, true); err != nil {
		t.Fatal(err)
	}
	for _, part := range [][2]int64{{most, minBlock}, {minBlock, most}, {0, most}, {-minBlock, minBlock}, {2 * minBlock, minBlock}} {
		if err := b.zero(part[0], part[1]); !errors.Is(err, errForeign) {
			t.Errorf("zeros from %d, %d of them: %v", part[0], part[1], err)
		}
	}
	if err := b.data(most, make([]byte, minBlock)); !errors.Is(err, errForeign) {
		t.Errorf("data far behind the end: %v", err)
	}
	if err := b.data(minBlock, make([]byte, minBlock)); err != nil {
		t.Errorf("data at the end: %v", err)
	}
}
