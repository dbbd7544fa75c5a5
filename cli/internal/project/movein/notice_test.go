package movein

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/internal/dockerproject"
)

func TestPlainApplyOfAFileThatHasMovedUnderAnotherName(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "shop")
	files := []string{filepath.Join(dir, "compose.yaml")}
	writeFile(t, files[0], "services: {web: {image: app}}")
	records := []*dockerproject.Project{{Namespace: "prod", Spec: dockerproject.Spec{Phase: dockerproject.Moved, Name: "prod", Directory: dir, Files: files}}}

	var out strings.Builder
	opt := &options.Options{Session: &cmdutil.Session{Stderr: &out}, Files: files}
	if !warnIfMoved(opt, "shop", records) || !strings.Contains(out.String(), "-p prod") {
		t.Errorf("the output is %q", out.String())
	}

	opt.ProjectName = "test"
	if warnIfMoved(opt, "test", records) {
		t.Error("a name that the user has chosen causes a warning")
	}
}
