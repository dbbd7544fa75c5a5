package lab

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/agent/manifest"
)

func TestStoryManifestsAreValid(t *testing.T) {
	files, err := filepath.Glob("story/*.yaml")
	if err != nil || len(files) < 3 {
		t.Fatalf("found %q, %v", files, err)
	}
	for _, name := range files {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if list, err := manifest.Parse(name, data, "default"); err != nil || len(list) == 0 {
			t.Errorf("%s: %d objects, %v", name, len(list), err)
		}
	}
}
