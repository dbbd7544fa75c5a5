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

// A container runs under the profile that it names, programs that are run inside
// it too, and does not start while its machine has no such profile.
func TestAProfileOfTheMachineConfines(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	spec := s.one("status", "Seccomp", ";", "mknod", "/x", "1", "3", ";", "mumble", "ready", ";", "sleep")
	spec.Security.SeccompProfile = "team/no-mknod.json"
	s.prepare("pod")
	if err := s.Start(t.Context(), spec); !errors.Is(err, container.ErrNoProfile) || !strings.Contains(err.Error(), "not in "+s.cfg.SeccompDir) {
		t.Fatalf("without the folder: %v", err)
	}
	s.must(os.MkdirAll(filepath.Join(s.cfg.SeccompDir, "team"), 0o755))
	if err := s.Start(t.Context(), spec); !errors.Is(err, container.ErrNoProfile) {
		t.Fatalf("without the file: %v", err)
	}
	s.must(os.WriteFile(filepath.Join(s.cfg.SeccompDir, spec.Security.SeccompProfile), []byte(noMknod), 0o644))
	s.must(s.Start(t.Context(), spec))
	s.heard(spec.ID, "mknod /x operation not supported")
	s.heard(spec.ID, "Seccomp 2")
	var out strings.Builder
	_, err := s.Exec(t.Context(), spec.ID, container.ExecSpec{Args: []string{"/prog", "mknod", "/y", "1", "3"}, Stdout: &out, Stderr: &out})
	if err != nil || strings.TrimSpace(out.String()) != "mknod /y operation not supported" {
		t.Errorf("a program inside: %q, %v", out.String(), err)
	}
}
