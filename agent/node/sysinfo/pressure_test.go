package sysinfo

import (
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/disk"
)

func TestPressures(t *testing.T) {
	for name, tt := range map[string]struct {
		disk, memory uint16
		problems     map[string]string
		want         []string
	}{
		"nothing":      {disk: 949, memory: 969},
		"full disk":    {disk: 950, want: []string{"DiskPressure"}},
		"full memory":  {memory: 970, want: []string{"MemoryPressure"}},
		"a small disk": {problems: map[string]string{disk.Full: "it is full"}, want: []string{"DiskPressure"}},
		"a bad disk": {
			disk: 1000, problems: map[string]string{disk.ReadOnly: "a", disk.Failing: "b", disk.Slow: "c"},
			want: []string{"DiskFailing", "DiskPressure", "DiskReadOnly", "DiskSlow"},
		},
	} {
		got := slices.Sorted(maps.Keys(Pressures(tt.disk, tt.memory, tt.problems)))
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}
