package packs

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

func noise(seed byte, size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data)
	return data
}

func open(t *testing.T, dir string) *Store {
	t.Helper()
	s, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// store writes blocks into one new pack.
func store(t *testing.T, dir string, all ...[]byte) {
	t.Helper()
	s := open(t, dir)
	for _, data := range all {
		if _, err := s.Put(data); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Flush(); err != nil {
		t.Fatal(err)
	}
}

func keepOnly(t *testing.T, s *Store, kept ...[]byte) {
	t.Helper()
	needed := func(id blocks.ID) bool {
		return slices.ContainsFunc(kept, func(data []byte) bool { return Sum(data) == id })
	}
	if err := s.Collect(t.Context(), Collection{Needed: needed, Pace: func() {}}); err != nil {
		t.Fatal(err)
	}
}

func TestReaderFollowsABlockThatHasMoved(t *testing.T) {
	dir := t.TempDir()
	kept := bytes.Repeat([]byte("text "), 1000)
	dropped := noise(1, 5000)
	store(t, dir, kept, dropped)
	reader := open(t, dir)
	keepOnly(t, open(t, dir), kept)

	if got, err := reader.Get(Sum(kept)); err != nil || !bytes.Equal(got, kept) {
		t.Errorf("the kept block has %d bytes, %v", len(got), err)
	}
	if _, err := reader.Get(Sum(dropped)); !errors.Is(err, ErrDamaged) {
		t.Errorf("the dropped block yields %v, want ErrDamaged", err)
	}
}

func TestCollectKeepsTheBlocksOfARunningRead(t *testing.T) {
	dir := t.TempDir()
	old, fresh := noise(1, 100), noise(2, 100)
	store(t, dir, old)

	s := open(t, dir)
	_, oldErr := s.Put(old)
	_, freshErr := s.Put(fresh)
	keepOnly(t, s)
	if err := errors.Join(oldErr, freshErr); err != nil || s.Stored(Sum(old)) == 0 || s.Stored(Sum(fresh)) == 0 {
		t.Errorf("a block that was passed to Put is missing: %v", err)
	}
}

func TestSmallPacksAreMerged(t *testing.T) {
	dir := t.TempDir()
	var all [][]byte
	for i := range maxSmallPacks {
		all = append(all, fmt.Append(nil, i))
		store(t, dir, all[i])
	}

	s := open(t, dir)
	keepOnly(t, s, all...)
	if len(s.packs) != 1 {
		t.Errorf("got %d packs, want 1", len(s.packs))
	}
	for _, data := range all {
		if got, err := s.Get(Sum(data)); err != nil || !bytes.Equal(got, data) {
			t.Errorf("got %q, %v; want %q", got, err, data)
		}
	}
}

func TestStreamsShareChunksAfterAnInsertion(t *testing.T) {
	s := open(t, t.TempDir())
	first := noise(1, 1<<20)
	second := slices.Insert(slices.Clone(first), 1000, 'x')
	if _, err := s.PutStream(first); err != nil {
		t.Fatal(err)
	}
	before := s.Added()

	stream, err := s.PutStream(second)
	if err := errors.Join(err, s.Flush()); err != nil {
		t.Fatal(err)
	}
	if added := s.Added() - before; added > 20<<10 {
		t.Errorf("the second stream added %d bytes", added)
	}
	if got, err := s.GetStream(stream, nil); err != nil || !bytes.Equal(got, second) {
		t.Errorf("the stream has %d bytes, %v", len(got), err)
	}
}

// FuzzPack passes its table with a valid checksum, which random input would never have.
func FuzzPack(f *testing.F) {
	block := []byte("block")
	f.Add(block, appendRow(nil, Sum(block), 5))
	f.Add(block, appendRow(nil, Sum(block), 5|compressed))
	f.Add(block, appendRow(appendRow(nil, Sum(block), 0), Sum(nil), 1<<30))

	f.Fuzz(func(t *testing.T, data, table []byte) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "a"+packSuffix), slices.Concat(data, appendTrailer(slices.Clone(table))), 0o600); err != nil {
			t.Fatal(err)
		}

		s := open(t, dir)
		for _, id := range slices.Collect(s.index.IDs()) {
			got, err := s.Get(id)
			if err == nil && Sum(got) != id || err != nil && !errors.Is(err, ErrDamaged) {
				t.Errorf("block %s: got %x, %v", id, got, err)
			}
		}
	})
}
