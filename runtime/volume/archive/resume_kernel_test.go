//go:build kernel

package archive

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/zeebo/xxh3"

	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A resumedTree backs up a directory repeatedly, each time from the state of the previous backup.
type resumedTree struct {
	*testing.T
	dir    string
	stored map[blocks.ID][]byte
	state  []byte
}

// backUp checks that the archive restores the directory, and returns the bytes that were passed to the Builder.
func (r *resumedTree) backUp() int64 {
	r.Helper()
	dir, err := os.Open(r.dir)
	noError(r.T, err)
	defer dir.Close()

	ctx, meter := backupsource.WithMeter(r.Context())
	file := &memoryFile{stored: r.stored}
	w := blocks.NewWriter(&blocks.Key{}, file)
	b := NewBuilder(ctx, w)
	since, err := b.Resume(r.state)
	noError(r.T, err)

	capture := replication.Open(r.TempDir()).NewCapture()
	defer capture.Close()
	noError(r.T, capture.Add(ctx, replication.Source{Tree: &replication.Tree{Dir: dir}, To: b, Since: since}))
	r.state, err = b.State(capture.Baseline(0))
	noError(r.T, err)
	_, err = b.Write(w, About{}, capture.Files(0))
	noError(r.T, err)

	restored := r.TempDir()
	_, err = Unpack(ctx, restored, 1<<30, bytes.NewReader(compressed(r.T, file.data)))
	noError(r.T, err)
	if diff := cmp.Diff(describeTree(r.T, r.dir), describeTree(r.T, restored)); diff != "" {
		r.Errorf("restored tree (-want +got):\n%s", diff)
	}
	read, _ := meter.Counts()
	return read
}

func TestBuilderResumes(t *testing.T) {
	t.Parallel()
	r := &resumedTree{T: t, dir: newTestVolume(t), stored: map[blocks.ID][]byte{}}
	const blockSize = 16 << 10
	table := bytes.Repeat([]byte("row "), 8*blockSize/4)
	write := func() { noError(t, os.WriteFile(filepath.Join(r.dir, "table"), table, 0o600)) }
	expect := func(when string, want int64) {
		t.Helper()
		if got := r.backUp(); got != want {
			t.Errorf("%s, the Builder received %d bytes, want %d", when, got, want)
		}
	}

	write()
	time.Sleep(50 * time.Millisecond) // a more recent change is never trusted
	all := r.backUp()
	expect("without a change", 0)

	noError(t, os.Chmod(filepath.Join(r.dir, "table"), 0o640))
	expect("after a change of the mode", 0)

	table[3*blockSize]++
	clear(table[:blockSize])
	write()
	expect("after a change", blockSize)

	copy(table, table[blockSize:2*blockSize])
	write()
	expect("after a hole was filled", blockSize)

	clear(r.stored)
	expect("after the blocks were lost", all)

	r.state[len(r.state)/2]++
	expect("with a damaged state", all)
}

func FuzzParseState(f *testing.F) {
	f.Add([]byte(stateMagic + "\x00"))
	f.Fuzz(func(t *testing.T, body []byte) {
		check := xxh3.Hash128(body).Bytes()
		base, files := parseState(append(body, check[:]...))
		if (base == nil) != (files == nil) {
			t.Errorf("parseState() = %v, %v, want both or neither", base, files)
		}
	})
}
