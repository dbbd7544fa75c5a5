package localfiles

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/cli/compose"
)

func TestHolesAreNotRead(t *testing.T) {
	image := filepath.Join(t.TempDir(), "disk.img")
	if err := errors.Join(os.WriteFile(image, []byte("boot"), 0o600), os.Truncate(image, 2*maxHoles)); err != nil {
		t.Fatal(err)
	}

	state, err := Read(compose.LocalCopy{Path: image, IsFile: true})
	if err != nil || len(state.Index) > 0 {
		t.Errorf("got the index %v and the error %v, want neither", state.Index, err)
	}
}
