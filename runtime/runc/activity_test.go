//go:build kernel

package runc

import (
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
	var stat unix.Statfs_t
	s.must(unix.Statfs(s.dir, &stat))
	if stat.Type == unix.TMPFS_MAGIC {
		t.Skip("the temporary directory is not on a disk")
	}

	for pod, tt := range map[string]struct {
		target string
		counts bool
	}{"file": {"dump", true}, "device": {"/dev/null", false}} {
		// The subshell has exited when the counter is read.
		spec := s.scriptSpec(pod, "(printf %1000000s x >"+tt.target+"); echo ready; sleep 1d & wait")
		s.must(s.Prepare(t.Context(), container.Sandbox{Pod: pod, Hostname: pod}))
		s.must(s.Start(t.Context(), spec))
		s.awaitLine(spec.ID, "ready")

		written := s.Written(pod)
		if counts := written >= 1e6; counts != tt.counts {
			t.Errorf("after 1 MB to a %s, Written() = %d", pod, written)
		}
	}
}
