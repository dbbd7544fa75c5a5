package preflight

import (
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
)

func TestAreNamesakes(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	file := func(dir string) string { return filepath.Join(root, dir, "compose.yaml") }
	if err := os.CopyFS(root, fstest.MapFS{"my_app/compose.yaml": {}}); err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		name, stored, own string
		want              bool
	}{
		{name: "other punctuation", stored: file("my_app"), own: file("my-app"), want: true},
		{name: "same directory", stored: file("my_app"), own: file("my_app")},
		{name: "another checkout", stored: file("my_app"), own: file("ci/my_app")},
		{name: "renamed directory", stored: file("my-app"), own: file("my_app")},
		{name: "named in the file", stored: file("my_app"), own: file("checkout")},
	} {
		if got := areNamesakes(tt.stored, tt.own); got != tt.want {
			t.Errorf("%s: got %t, want %t", tt.name, got, tt.want)
		}
	}
}
