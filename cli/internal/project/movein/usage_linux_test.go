package movein

import (
	"os"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

func TestMeasureAcceptsAPathAboveTheKernelsLimit(t *testing.T) {
	dir := t.TempDir()
	root, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	if err := root.MkdirAll(strings.Repeat(strings.Repeat("d", 200)+"/", 25), 0o755); err != nil {
		t.Fatal(err)
	}

	got, err := measure(t.Context(), dockerengine.Volume{Name: "deep", Driver: "local", Mountpoint: dir}, false)
	if err != nil || got.Empty {
		t.Errorf("measure returned Empty = %v and the error %v, want a volume that may have files", got.Empty, err)
	}
}
