package archive

import (
	"bytes"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/zeebo/xxh3"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
)

func sampleCache(t testing.TB) (*Cache, []byte) {
	c := NewCache(changes.Position{Log: "log", Number: 300})
	c.files[fingerprint{1}] = &cachedFile{sum: sum{2}, ids: []blocks.ID{{3}, {}, {4}}, header: cachedHeader{key: [16]byte{7}, id: blocks.ID{8}, size: 1536}}
	c.files[fingerprint{5}] = &cachedFile{sum: sum{6}}

	var stored bytes.Buffer
	if err := c.Write(&stored); err != nil {
		t.Fatal(err)
	}
	return c, stored.Bytes()
}

func TestCacheIsParsedOnlyIfIntact(t *testing.T) {
	t.Parallel()
	want, stored := sampleCache(t)
	got, err := ParseCache(stored)
	noError(t, err)
	if diff := cmp.Diff(want.files, got.files, cmp.AllowUnexported(cachedFile{}, cachedHeader{}), cmpopts.EquateEmpty()); diff != "" || got.position != want.position {
		t.Errorf("got the position %v, and the files (-want +got):\n%s", got.position, diff)
	}

	for i := range stored {
		changed := slices.Clone(stored)
		changed[i]++
		_, changedErr := ParseCache(changed)
		_, truncatedErr := ParseCache(stored[:i])
		if changedErr == nil || truncatedErr == nil {
			t.Errorf("at byte %d: got %v after a change, and %v after a truncation", i, changedErr, truncatedErr)
		}
	}
}

func FuzzParseCache(f *testing.F) {
	_, stored := sampleCache(f)
	f.Add(stored[:len(stored)-16])
	f.Add([]byte(cacheMagic + "\x00\x01\xff\xff\xff\xff\x7f"))
	f.Fuzz(func(_ *testing.T, body []byte) {
		check := xxh3.Hash128(body).Bytes()
		_, _ = ParseCache(slices.Concat(body, check[:]))
	})
}

func TestCacheOfEarlierReleaseIsParsed(t *testing.T) {
	t.Parallel()
	key := fingerprint{1}
	want := &cachedFile{sum: sum{2}, ids: []blocks.ID{{3}}}
	body := slices.Concat([]byte("skein backup cache 1\n\x03log\x07\x01"), key[:], want.sum[:], []byte{2}, want.ids[0][:])
	check := xxh3.Hash128(body).Bytes()

	got, err := ParseCache(slices.Concat(body, check[:]))
	noError(t, err)
	if diff := cmp.Diff(want, got.files[key], cmp.AllowUnexported(cachedFile{}, cachedHeader{})); diff != "" {
		t.Errorf("file (-want +got):\n%s", diff)
	}
}
