package pull

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestFilterAccuracy(t *testing.T) {
	const maxSize = 640
	for _, n := range []int{1, 5, 40, 200, 500} {
		var digests []string
		for i := range n {
			digests = append(digests, fmt.Sprintf("sha256:%064x", i*7919))
		}
		h := Filter(digests, maxSize)
		if want := 2 + n*bitsPerBlob/8; len(h) > want || len(h) > maxSize {
			t.Errorf("filter of %d blobs has %d bytes, want at most %d", n, len(h), min(want, maxSize))
		}
		for _, d := range digests {
			if !InFilter(h, d) {
				t.Fatalf("filter of %d blobs does not contain %s", n, d)
			}
		}
		falsePositives := 0
		const tries = 10_000
		for i := range tries {
			if InFilter(h, fmt.Sprintf("sha256:%064x", i+1<<40)) {
				falsePositives++
			}
		}
		if falsePositives > tries*3/100 {
			t.Errorf("filter of %d blobs has %d false positives in %d lookups", n, falsePositives, tries)
		}
	}
}

func TestMalformedFilter(t *testing.T) {
	for _, h := range [][]byte{nil, {}, {filterVersion}, {9, 255, 255}} {
		if InFilter(h, "sha256:0") {
			t.Errorf("InFilter(%v) = true, want false", h)
		}
	}
	if h := Filter(nil, 100); h != nil {
		t.Errorf("Filter(nil) = %v, want nil", h)
	}
	// A forged filter can at worst match everything or nothing.
	if !InFilter([]byte{filterVersion, 255}, "x") || InFilter([]byte{filterVersion, 0}, "x") {
		t.Error("want a full filter to match and an empty filter not to match")
	}
}

func FuzzHinted(f *testing.F) {
	f.Add([]byte{filterVersion, 1, 2, 3}, "sha256:0")
	f.Fuzz(func(t *testing.T, hint []byte, digest string) {
		_ = InFilter(hint, digest)
		if h := Filter([]string{digest}, len(hint)); len(h) > len(hint) || len(h) > 0 && !InFilter(h, digest) {
			t.Fatalf("invalid filter %v for %q", h, digest)
		}
	})
}

// Filters can locate a blob that no tracker or node status lists. This works even without a
// registry, and even if other nodes falsely advertise the blob.
func TestSourceUsesFilters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 12)
		w.nodes["n7"].data = w.blob
		for name, m := range w.nodes {
			m.hint = name != "n1"
		}
		m := w.nodes["n1"]
		if from, err := m.fetch(NewSource(m, nil, nil)); err != nil || !slices.Equal(from, []string{"n7"}) {
			t.Errorf("without a registry: fetched from %v, %v; want n7", from, err)
		}
		// With a registry, false advertisements cost only a few requests.
		m = w.nodes["n2"]
		start := time.Now()
		if _, err := m.fetch(NewSource(m, &registry{w: w}, nil)); err != nil || time.Since(start) > 4*time.Second {
			t.Errorf("with a registry: fetch() = %v after %v, want nil within 4s", err, time.Since(start))
		}
	})
}
