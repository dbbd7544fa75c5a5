package clusterbackups

import (
	"slices"
	"testing"

	"github.com/skein-dev/skein/agent/object/manifest"
)

func TestBatchLimits(t *testing.T) {
	for size, want := range map[int]int{100: batchObjects, 900_000: 1} {
		if got := nextBatch(slices.Repeat([]*manifest.Saved{{Size: size}}, 250)); got != want {
			t.Errorf("got a batch of %d objects of %d bytes, want %d", got, size, want)
		}
	}
}
