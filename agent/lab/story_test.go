package lab

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/agent/object/manifest"
)

func TestStoryManifestsAreValid(t *testing.T) {
	files, err := filepath.Glob("story/*.yaml")
	if err != nil || len(files) < 3 {
		t.Fatalf("Glob() = %q, %v; want at least three manifests", files, err)
	}
	for _, name := range files {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if list, err := manifest.Parse(name, data, "default"); err != nil || len(list) == 0 {
			t.Errorf("Parse(%s) = %d objects, %v; want at least one object", name, len(list), err)
		}
	}
}
