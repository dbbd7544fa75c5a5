//go:build kernel

package runc

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

func TestWritten(t *testing.T) {
	if runUnderShim(t) {
		return
	}

	s := newFixture(t)
	s.serve()

	// The fixture's directory may be on a tmpfs, whose writes the kernel does not count.
	disk := filepath.Join(s.dir, "disk")
	s.must(os.Mkdir(disk, 0o755))
	s.must(unix.Mount(t.TempDir(), disk, "", unix.MS_BIND, ""))
	t.Cleanup(func() { s.must(unix.Unmount(disk, unix.MNT_DETACH)) })

	for pod, tt := range map[string]struct {
		target string
		counts bool
	}{"file": {"/data/dump", true}, "device": {"/dev/null", false}} {
		// The subshell has exited when the counter is read.
		spec := s.scriptSpec(pod, "(printf %1000000s x >"+tt.target+"); echo ready; sleep 1d & wait")
		spec.Mounts = append(spec.Mounts, container.Mount{Type: "bind", Source: disk, Target: "/data", Options: []string{"bind", "rw"}})
		s.must(s.Prepare(t.Context(), container.Sandbox{Pod: pod, Hostname: pod}))
		s.must(s.Start(t.Context(), spec))
		s.awaitLine(spec.ID, "ready")

		written := s.Written(pod)
		if counts := written >= 1e6; counts != tt.counts {
			t.Errorf("after 1 MB to a %s, Written() = %d", pod, written)
		}
	}
}
