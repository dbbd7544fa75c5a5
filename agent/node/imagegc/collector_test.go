package imagegc

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/image"
)

func TestNextVictim(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	img := func(name string, ago time.Duration) image.Image {
		return image.Image{References: []string{name}, Digest: "sha256:" + name, Used: now.Add(-ago)}
	}
	const day = 24 * time.Hour
	images := []image.Image{img("new", time.Minute), img("day", day), img("week", 7*day), img("old", 31*day), img("older", 60*day)}
	tests := map[string]struct {
		used, sole []string
		full       bool
		maxAge     time.Duration
		want       string
	}{
		"oldest first":                         {want: "older"},
		"skips images referenced by a Pod":     {used: []string{"older"}, want: "old"},
		"skips images of running containers":   {used: []string{"sha256:older"}, want: "old"},
		"skips the only copy":                  {sole: []string{"sha256:older"}, want: "old"},
		"keeps recent images":                  {used: []string{"older", "old"}},
		"deletes recent images on a full disk": {used: []string{"older", "old"}, full: true, want: "week"},
		"always keeps images below MinAge":     {used: []string{"older", "old", "week", "day"}, full: true},
		"no expiry":                            {maxAge: -1},
		"no expiry, full disk":                 {maxAge: -1, full: true, want: "older"},
	}
	for desc, tt := range tests {
		used := map[string]bool{}
		for _, u := range tt.used {
			used[u] = true
		}
		r := Policy{MaxAge: tt.maxAge}.withDefaults()
		got, ok := nextVictim(images, used, func(d string) bool { return slices.Contains(tt.sole, d) }, tt.full, r, now)
		if name := strings.Join(got.References, " "); name != tt.want || ok != (tt.want != "") {
			t.Errorf("%s: nextVictim = %q, %v; want %q", desc, name, ok, tt.want)
		}
	}
}
