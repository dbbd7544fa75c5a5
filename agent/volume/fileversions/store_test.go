package fileversions

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/project/fileindex"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 5e6, time.UTC)

func versionOf(content string, stored time.Time) Version {
	sum, _ := fileindex.Sum(strings.NewReader(content))
	return Version{ID: ID("app", "file", sum), Size: int64(len(content)), Stored: stored}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestCopyKeepsAttributesAndTime(t *testing.T) {
	source, target := New(t.TempDir()), New(t.TempDir())
	want := versionOf("text", noon)
	want.Attributes = Attributes{Mode: 0o640, UID: 33, GID: 4_000_000, HasOwner: true}
	check(t, source.Put("shop", want, strings.NewReader("text")))

	var archive bytes.Buffer
	check(t, source.Export("shop", []string{want.ID}, &archive))
	check(t, target.Import("shop", &archive))

	var got Version
	check(t, target.Read("shop", want.ID, io.Discard, func(v Version) error {
		got = v
		return nil
	}))
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("version (-want +got):\n%s", diff)
	}
}

func TestDamagedVersionIsDeleted(t *testing.T) {
	s := New(t.TempDir())
	v := versionOf("text", noon)
	check(t, s.Put("shop", v, strings.NewReader("text")))
	check(t, os.Truncate(filepath.Join(s.dir, "shop", v.ID), 100))

	if err := s.Export("shop", []string{v.ID}, io.Discard); !errors.Is(err, ErrChecksum) {
		t.Errorf("got %v, want ErrChecksum", err)
	}
	if left, _ := s.List("shop"); len(left) > 0 {
		t.Errorf("the store still lists %v", left)
	}
}

func TestLimits(t *testing.T) {
	s := New(t.TempDir())
	free := int64(10_000)
	s.space = func() (int64, int64, error) { return 10_000, free, nil }
	put := func(namespace, letter string, at time.Time) error {
		content := strings.Repeat(letter, 1000)
		return s.Put(namespace, versionOf(content, at), strings.NewReader(content))
	}

	check(t, put("shop", "a", noon))
	check(t, put("shop", "b", noon.Add(time.Minute)))
	if err := put("shop", "c", noon.Add(2*time.Minute)); !errors.Is(err, ErrNoRoom) {
		t.Errorf("got %v for recent versions above a quarter of the disk, want ErrNoRoom", err)
	}
	check(t, put("bank", "a", noon))

	check(t, put("shop", "c", noon.Add(2*Grace)))
	left, _ := s.List("shop")
	_, hasOldest := left[versionOf(strings.Repeat("a", 1000), noon).ID]
	if len(left) != 2 || hasOldest {
		t.Errorf("got %v, want the two newest versions", left)
	}

	free = 1500
	if err := put("bank", "b", noon); !errors.Is(err, ErrNoRoom) {
		t.Errorf("got %v on an almost full disk, want ErrNoRoom", err)
	}
}
