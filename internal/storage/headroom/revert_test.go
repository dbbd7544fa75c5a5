package headroom_test

import (
	"testing"

	"github.com/skein-dev/skein/internal/storage/headroom"
)

func TestMissingForRevert(t *testing.T) {
	t.Parallel()
	const mib, gib = 1 << 20, 1 << 30
	for _, tt := range []struct {
		name               string
		needed, free, want int64
	}{
		{"within the headroom", 2 * gib, 7 * gib, 0},
		{"beyond DiskPressure", 3 * gib, 7 * gib, gib},
		{"small, with DiskPressure", 40 * mib, 3 * gib, 0},
		{"small, near the floor", 40 * mib, 2 * gib, 40 * mib},
		{"nothing, without any free space", 0, 0, 0},
	} {
		if got := headroom.MissingForRevert(tt.needed, tt.free, 100*gib); got != tt.want {
			t.Errorf("%s: %d bytes are missing, want %d", tt.name, got, tt.want)
		}
	}
}
