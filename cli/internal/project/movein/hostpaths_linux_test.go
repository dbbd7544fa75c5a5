package movein

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
)

func TestExamineFindsLinksAndMissingPaths(t *testing.T) {
	t.Parallel()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	check(t, err)
	writeFile(t, dir+"/data/file", "")
	writeFile(t, dir+"/disk/new/file", "")
	check(t, os.Symlink("../disk", dir+"/data/pics"))

	for name, want := range map[string]plan.HostPath{
		"/data":          {Real: dir + "/data"},
		"/gone":          {Missing: true},
		"/data/pics/new": {Real: dir + "/disk/new", Links: []plan.Link{{Path: dir + "/data/pics", Target: dir + "/disk"}}},
	} {
		if diff := cmp.Diff(want, examine(dir+name)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
