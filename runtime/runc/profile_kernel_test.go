//go:build kernel

package runc

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

// A custom seccomp profile applies to the container and to its exec commands. The container does
// not start if the node lacks the profile.
func TestCustomSeccompProfile(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	spec := s.newSpec("status", "Seccomp", ";", "mknod", "/x", "1", "3", ";", "mumble", "ready", ";", "sleep")
	spec.Security.SeccompProfile = "team/no-mknod.json"
	s.prepare("pod")
	if err := s.Start(t.Context(), spec); !errors.Is(err, container.ErrNoProfile) || !strings.Contains(err.Error(), "not found in "+s.cfg.SeccompDir) {
		t.Fatalf("Start without the profile directory = %v, want ErrNoProfile", err)
	}
	s.must(os.MkdirAll(filepath.Join(s.cfg.SeccompDir, "team"), 0o755))
	if err := s.Start(t.Context(), spec); !errors.Is(err, container.ErrNoProfile) {
		t.Fatalf("Start without the profile file = %v, want ErrNoProfile", err)
	}
	s.must(os.WriteFile(filepath.Join(s.cfg.SeccompDir, spec.Security.SeccompProfile), []byte(noMknod), 0o644))
	s.must(s.Start(t.Context(), spec))
	s.awaitLine(spec.ID, "mknod /x operation not supported")
	s.awaitLine(spec.ID, "Seccomp 2")
	var out strings.Builder
	_, err := s.Exec(t.Context(), spec.ID, container.ExecSpec{Args: []string{"/prog", "mknod", "/y", "1", "3"}, Stdout: &out, Stderr: &out})
	if err != nil || strings.TrimSpace(out.String()) != "mknod /y operation not supported" {
		t.Errorf("exec: got %q, %v; want mknod to be denied", out.String(), err)
	}
}
