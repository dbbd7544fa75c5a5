// Package storetest has the tests that every clusterbackup.Store must pass. Only tests import it.
package storetest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

// These are valid names of files.
const (
	Record = "2026-12-20T030000Z-5f3a9c/backup.json"
	Pack   = "packs/0123456789abcdef/00112233445566778899aabbccddeeff.pack"
	State  = "schedule-state/verified.json"
)

// Run tests a kind of store. open returns an empty one.
func Run(t *testing.T, open func(*testing.T) clusterbackup.Store) {
	for name, test := range map[string]func(*testing.T, clusterbackup.Store){
		"sizes": testSizes, "ranges": testRanges, "missing": testMissing, "replace": testReplace,
		"failed-put": testFailedPut, "list": testList, "concurrent": testConcurrent,
	} {
		t.Run(name, func(t *testing.T) { test(t, open(t)) })
	}
}

// Data returns pseudo-random bytes that depend on their number.
func Data(size int) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(size), byte(size >> 8)}).Read(data) // never fails
	return data
}

// Put stores a file.
func Put(t testing.TB, store clusterbackup.Store, name string, data []byte) {
	t.Helper()
	if err := store.Put(t.Context(), name, bytes.NewReader(data), int64(len(data))); err != nil {
		t.Fatalf("Put(%s): %v", name, err)
	}
}

// Check checks the content of a file.
func Check(t testing.TB, store clusterbackup.Store, name string, want []byte) {
	t.Helper()
	got, err := readAll(store.Open(t.Context(), name))
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s has %d bytes (%v), want the %d that were stored", name, len(got), err, len(want))
	}
}

// CheckList checks the sizes of all files of backups.
func CheckList(t testing.TB, store clusterbackup.Store, want map[string]int64) {
	t.Helper()
	entries, err := store.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	got := map[string]int64{}
	for _, e := range entries {
		got[e.Name] = e.Size
		if age := time.Since(e.Modified).Abs(); age > time.Hour {
			t.Errorf("%s was modified at %s", e.Name, e.Modified)
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("List() (-want +got):\n%s", diff)
	}
}

func readAll(r io.ReadCloser, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

func testSizes(t *testing.T, store clusterbackup.Store) {
	for _, size := range []int{0, 1, 32 << 10, 64 << 10, 64<<10 + 1, 576 << 10, 5<<20 + 3} {
		data := Data(size)
		Put(t, store, Pack, data)
		Check(t, store, Pack, data)

		stream := iotest.HalfReader(bytes.NewReader(data))
		if err := store.Put(t.Context(), Record, stream, 0); err != nil {
			t.Fatalf("Put() of a stream of %d bytes: %v", size, err)
		}
		Check(t, store, Record, data)
	}
}

func testRanges(t *testing.T, store clusterbackup.Store) {
	const size = 4<<20 + 5
	data := Data(size)
	Put(t, store, Pack, data)

	for _, r := range []struct{ offset, length int64 }{{0, 1}, {0, size}, {7, 100}, {5, 4 << 20}, {size - 1, 1}} {
		got, err := readAll(store.OpenRange(t.Context(), Pack, r.offset, r.length))
		if want := data[r.offset : r.offset+r.length]; err != nil || !bytes.Equal(got, want) {
			t.Errorf("OpenRange(%d, %d) read %d bytes (%v), want %d stored ones", r.offset, r.length, len(got), err, len(want))
		}
	}

	got, err := readAll(store.OpenRange(t.Context(), Pack, size-4, 1<<20))
	if !errors.Is(err, io.ErrUnexpectedEOF) && (err != nil || !bytes.Equal(got, data[size-4:])) {
		t.Errorf("OpenRange() beyond the end read %d bytes (%v)", len(got), err)
	}

	unfinished, err := store.Open(t.Context(), Pack)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(unfinished, make([]byte, 100<<10)); err != nil {
		t.Error(err)
	}
	unfinished.Close()
	Check(t, store, Pack, data)
}

func testMissing(t *testing.T, store clusterbackup.Store) {
	if _, err := readAll(store.Open(t.Context(), Record)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Open() = %v, want fs.ErrNotExist", err)
	}
	if _, err := readAll(store.OpenRange(t.Context(), Pack, 1, 1)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("OpenRange() = %v, want fs.ErrNotExist", err)
	}
	if err := store.Remove(t.Context(), Pack); err != nil {
		t.Errorf("Remove() = %v", err)
	}
}

func testReplace(t *testing.T, store clusterbackup.Store) {
	Put(t, store, State, Data(100))
	Put(t, store, State, Data(10))
	Check(t, store, State, Data(10))
	CheckList(t, store, map[string]int64{State: 10})
}

func testFailedPut(t *testing.T, store clusterbackup.Store) {
	Put(t, store, Record, Data(10))

	errSource := errors.New("the source has failed")
	for _, name := range []string{Record, Pack} {
		source := io.MultiReader(bytes.NewReader(Data(1<<20)), iotest.ErrReader(errSource))
		if err := store.Put(t.Context(), name, source, 2<<20); !errors.Is(err, errSource) {
			t.Errorf("Put(%s) = %v, want the error of its source", name, err)
		}
	}
	Check(t, store, Record, Data(10))
	CheckList(t, store, map[string]int64{Record: 10})
}

func testList(t *testing.T, store clusterbackup.Store) {
	CheckList(t, store, map[string]int64{})

	// An SFTP server returns 100 entries at a time.
	want := map[string]int64{Record: 3, State: 0}
	for i := range 110 {
		want[strings.Replace(Pack, "00112233", fmt.Sprintf("%08x", i), 1)] = int64(i)
	}
	for name, size := range want {
		Put(t, store, name, Data(int(size)))
	}
	CheckList(t, store, want)

	for name := range want {
		if err := store.Remove(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
	CheckList(t, store, map[string]int64{})
}

func testConcurrent(t *testing.T, store clusterbackup.Store) {
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			name := strings.Replace(Pack, "00112233", fmt.Sprintf("%08x", i), 1)
			data := Data(300<<10 + i)
			if err := store.Put(t.Context(), name, bytes.NewReader(data), int64(len(data))); err != nil {
				t.Error(err)
			}
			Check(t, store, name, data)
		})
	}
	wg.Wait()
}
