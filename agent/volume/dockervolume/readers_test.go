package dockervolume

import (
	"context"
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// A link stands for the view, and this process for a container that has mounted the link's first target.
func TestReaderOfAReplacedDirectoryIsReportedUntilItRestarts(t *testing.T) {
	t.Parallel()
	first := t.TempDir()
	second := t.TempDir()
	view := t.TempDir() + "/_data"
	project := &dockerproject.Project{}
	project.Phase = dockerproject.Moved
	project.Volumes = []dockerproject.Volume{{Claim: "uploads", Path: view, View: true}}

	readers := []dockerproject.Reader{
		{Name: "backup", Restart: "restart it", PID: os.Getpid(), Source: view, Target: first},
		{Name: "unrelated", PID: os.Getpid(), Source: second, Target: first},
	}
	c := &readerCheck{settled: map[string]os.FileInfo{}, list: func(context.Context, string) []dockerproject.Reader { return readers }}
	expect := func(when string, want ...dockerproject.Place) {
		t.Helper()
		if diff := cmp.Diff(want, c.outdated(t.Context(), project)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", when, diff)
		}
	}

	check(t, os.Symlink(first, view))
	expect("after the move")

	check(t, os.Remove(view))
	check(t, os.Symlink(second, view))
	outdated := dockerproject.Place{Volume: "uploads", Reader: "backup", Restart: "restart it"}
	expect("after a restore", outdated)
	expect("later", outdated)

	readers[0].Target = second
	expect("after a restart")
}
