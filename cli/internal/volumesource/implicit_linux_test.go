//go:build kernel

package volumesource

import (
	"strings"
	"testing"
)

// A directory without an entry belongs to root, so only root can unpack these archives.
func TestArchiveWithImplicitDirectories(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		entries string
		strip   *int
		want    string
	}{
		"no directories":     {entries: "./ x/y/z=1 a=2", want: "a=2 x/y/z=1"},
		"absolute, stripped": {entries: "/backup/ /backup/db/a=1 /backup/db/b=>/backup/db/a", strip: new(2), want: "a=1 b=1"},
	} {
		t.Run(name, func(t *testing.T) {
			got := readBytes(t, makeTar(t, strings.Fields(tt.entries)...), Options{Strip: tt.strip})

			if files := listing(t, got.unpack(t)); files != tt.want {
				t.Errorf("got %q, want %q", files, tt.want)
			}
			if got.warnings != "" {
				t.Errorf("got warnings %q, want none", got.warnings)
			}
		})
	}
}
