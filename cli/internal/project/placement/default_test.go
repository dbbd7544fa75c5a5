package placement

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/project/inplace"
)

func TestFindObstacle(t *testing.T) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"shop/data", "media"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for link, target := range map[string]string{"shop/media": "../media", "alias": "shop"} {
		if err := os.Symlink(target, filepath.Join(root, link)); err != nil {
			t.Fatal(err)
		}
	}

	for name, tt := range map[string]struct {
		own, other, want string
		readOnly         bool
	}{
		"a missing directory":        {own: "shop/new", other: "shop/data"},
		"a backup job above":         {own: "shop/data", other: "."},
		"a shared read-only path":    {own: "media", other: "media", readOnly: true},
		"outside":                    {own: "media", other: "shop/data", want: "outside its directory"},
		"outside through a link":     {own: "shop/media/new", other: "shop/data", want: "outside its directory"},
		"the same path":              {own: "shop/data", other: "shop/data", want: "in use"},
		"the same path under a link": {own: "shop/data", other: "alias/data", want: "in use"},
		"a part of the path":         {own: "shop/data", other: "shop/data/in", want: "in use"},
		"the project's directory":    {own: "shop/data", other: "shop", want: "in use"},
	} {
		t.Run(name, func(t *testing.T) {
			spec := &inplace.Spec{Directory: root + "/shop", Paths: []inplace.Path{{Path: filepath.Join(root, tt.own), ReadOnly: tt.readOnly}}}
			got := findObstacle(spec, []mount{{filepath.Join(root, tt.other), "in use"}})
			if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
