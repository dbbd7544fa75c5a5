package extract

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/extract/extracttest"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

const (
	filesPerDir = 1000
	smallSize   = 500
)

func smallName(i int) string { return fmt.Sprintf("%03d/%06d", i/filesPerDir, i) }

func smallData(i int) []byte {
	data := make([]byte, smallSize)
	rand.NewChaCha8([32]byte{byte(i), byte(i >> 8), byte(i >> 16)}).Read(data)
	return data
}

func smallHeader(i int) *tar.Header {
	return &tar.Header{Name: dataDir + smallName(i), Typeflag: tar.TypeReg}
}

// backUpSmallFiles writes a backup in which both claims have the same n files. Their headers are
// stored in random order, next to the data of unrelated files, as after many backups.
func (f *fixture) backUpSmallFiles(n int) {
	archive := func(_ grouparchive.Member, w blocks.Writer) error {
		for i, other := range rand.New(rand.NewPCG(1, 1)).Perm(n) {
			_, errHeader := w.Put(encodeHeader(smallHeader(other), make([]byte, smallSize)))
			_, errData := w.Put(padded(smallData(i)))
			f.must(errHeader, errData)
		}

		f.must(writeEntry(w, &tar.Header{Name: dataDir, Typeflag: tar.TypeDir}, nil))
		for i := range n {
			if i%filesPerDir == 0 {
				dir, _ := split(smallName(i))
				f.must(writeEntry(w, &tar.Header{Name: dataDir + dir + "/", Typeflag: tar.TypeDir}, nil))
			}
			f.must(writeEntry(w, smallHeader(i), smallData(i)))
		}
		return endArchive(w)
	}

	var err error
	f.record, err = f.group.BackUpBlocks(f.Context(), f.store, func(w blocks.Writer) error {
		return grouparchive.WriteBlocks(w, f.group.Index(), archive)
	})
	f.must(err)
}

// The blocks that locate and hold a file are in different packs, and each costs its pack's table
// and a frame. The list of ranges costs a few bytes for each scattered block.
func TestOneFileAmongManyDownloadsLittle(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	n := testtier.Size(2*filesPerDir, 15*filesPerDir, 200*filesPerDir)
	f.backUpSmallFiles(n)
	budget := int64(3<<20 + 2*n*12)

	for _, claim := range f.group.Claims {
		for _, i := range []int{0, n / 2, n - 1} {
			got, err := os.ReadFile(f.mustExtract(claim, smallName(i)))
			if err != nil || !bytes.Equal(got, smallData(i)) {
				t.Errorf("%s:%s has the wrong content (%v)", claim, smallName(i), err)
			}
			bytes := f.store.bytes.Load()
			requests := f.store.requests.Load()
			t.Logf("%s:%s: %d of %d bytes in %d requests", claim, smallName(i), bytes, f.record.Size(), requests)
			if bytes > budget || requests > 40 {
				t.Errorf("%s:%s took %d bytes in %d requests, want at most %d in 40", claim, smallName(i), bytes, requests, budget)
			}
		}

		_, err := f.extract(claim, Request{Path: "001/typo", To: t.TempDir()})
		if bytes := f.store.bytes.Load(); !errors.As(err, new(*NotFoundError)) || bytes > budget {
			t.Errorf("a missing path took %d bytes, and returned %v", bytes, err)
		}
	}
}

func TestPathDownloadsLittleMoreThanItsSize(t *testing.T) {
	t.Parallel()
	const size = 2 << 20
	f := newFixture(t)
	for _, claim := range f.group.Claims {
		for _, name := range []string{"a/1", "a/2", "b/1", "b/2", "c/1"} {
			f.must(writeAt(f.path(claim, name), 0, randomBytes(size)))
		}
		f.must(os.Link(f.path(claim, "a/1"), f.path(claim, "c/link")))
	}
	f.backUp(extracttest.Indexed)

	for _, claim := range f.group.Claims {
		for path, want := range map[string]int64{"a/2": size, "b": 2 * size, "c/link": size} {
			f.mustExtract(claim, path)
			if got := f.store.bytes.Load(); got < want || got > want+3<<19 {
				t.Errorf("%s:%s has %d bytes, and took %d of %d", claim, path, want, got, f.record.Size())
			}
		}
	}
}

func TestIndexOfUnchangedFilesIsShared(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for i := range 3000 {
		f.must(write(f.path("data", smallName(i)), "x"))
	}
	f.backUp(extracttest.Indexed)
	f.must(write(f.path("data", "000/a new file"), "x"))
	f.backUp(extracttest.Indexed)

	// The checksums in the index alone have 24,000 bytes, which cannot be compressed.
	if added := f.record.Packs.Added; added > 12_000 {
		t.Errorf("one new file added %d bytes to the packs", added)
	}
}
