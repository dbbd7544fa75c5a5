package sparsetar

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestJoinParts(t *testing.T) {
	t.Parallel()
	got := Join([]Part{{0, 1}, {2, 1}, {50, 5}, {57, 1}, {90, 1}}, 3)
	if diff := cmp.Diff([]Part{{0, 3}, {50, 8}, {90, 1}}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
