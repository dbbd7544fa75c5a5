//go:build kernel

package runc

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

func TestTmpfsIgnoresTheMountPointOfAnEarlierStart(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()

	spec := s.newSpec("write", "/cache/x", ";", "write", "/linked/tmp/x", ";", "write", "/private/x", ";", "write", "/etc/x")
	spec.User = "33"
	up := s.upper(spec.ID)
	s.must(errors.Join(os.Mkdir(filepath.Join(up, "cache"), 0o755), os.Mkdir(filepath.Join(up, "private"), 0o755),
		os.MkdirAll(filepath.Join(up, "srv/real/tmp"), 0o755), os.Symlink("/srv/real", filepath.Join(up, "linked"))))
	spec.Mounts = []container.Mount{
		{Type: "tmpfs", Source: "tmpfs", Target: "/cache"},
		{Type: "tmpfs", Source: "tmpfs", Target: "/linked/tmp"},
		{Type: "tmpfs", Source: "tmpfs", Target: "/private", Options: []string{"mode=700"}},
		{Type: "tmpfs", Source: "tmpfs", Target: "/etc"}, // it keeps the mode of the image's directory
	}

	want := "wrote /cache/x\nwrote /linked/tmp/x\nopen /private/x: permission denied\nopen /etc/x: permission denied"
	if got := s.runOutput(spec); got != want {
		t.Errorf("output:\n%s\nwant:\n%s", got, want)
	}
}
