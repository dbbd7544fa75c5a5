//go:build lab

package labtest

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// Pushing a new image under the same tag does not change a running revision. A rollback restores
// the first image although no registry has it. Once the image is unused, two nodes keep it.
func TestRevisionPinsPushedImage(t *testing.T) {
	l := startLab(t, 3)
	l.skein("image", "import", visitor(t))
	l.skein("run", "calm", "--image", "visitor:1", "--replicas", "1", "--timeout", "30s", "--", "eat", "5")
	first, _ := l.imageIDs("calm")
	l.skein("image", "import", visitor(t, entry{"etc/version", 0o644, []byte("2")}))
	l.skein("scale", "deploy/calm", "--replicas", "3", "--timeout", "30s")
	if got, _ := l.imageIDs("calm"); !slices.Equal(got, first) || len(got) != 1 {
		t.Errorf("after a push and scale-up: running %v, want %v", got, first)
	}
	l.skein("restart", "deploy/calm", "--timeout", "1m")
	second, _ := l.imageIDs("calm")
	if len(second) != 1 || slices.Equal(second, first) {
		t.Errorf("after a restart: running %v, want an image other than %v", second, first)
	}
	l.skein("rollout", "undo", "deploy/calm", "--timeout", "1m")
	if got, _ := l.imageIDs("calm"); !slices.Equal(got, first) {
		t.Errorf("after a rollback: running %v, want %v", got, first)
	}
	l.skein("delete", "deploy/calm")
	l.await(20*time.Second, "the Pods to be deleted", func() string {
		if n := len(l.pods("app=calm")); n > 0 {
			return "Pods remain"
		}
		return ""
	})
	l.skein("image", "prune")
	for line := range strings.Lines(l.skein("image", "ls", "--no-headers")) {
		if f := strings.Fields(line); strings.HasPrefix(line, "visitor:1 ") && f[4] != "2" {
			t.Errorf("after a prune, %s nodes have the image, want 2: %s", f[4], line)
		}
	}
	contains(l, "image ls", l.skein("image", "ls"), "visitor:1 ")
}
