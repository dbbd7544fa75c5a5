//go:build kernel

package runc

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

func TestFreezeAndThaw(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	spec := s.newSpec("stubborn")
	s.awaitLine(s.start(spec), "stubborn")
	group := s.podCgroup(spec.ID.Pod)
	s.must(s.Freeze(t.Context(), []string{spec.ID.Pod}, time.Minute, func(context.Context) error {
		if !s.groups.frozen(group) {
			t.Error("the Pod is not frozen")
		}
		return nil
	}))
	if s.groups.frozen(group) {
		t.Error("the Pod is still frozen")
	}
	if _, err := os.Stat(filepath.Join(s.shim.Freezes(), spec.ID.Pod)); !os.IsNotExist(err) {
		t.Errorf("the freeze request was left behind: %v", err)
	}
}

// On cgroup v2 a child that is cloned into a frozen Pod blocks the thread that cloned it, and the
// resident process would stop at its next garbage collection.
func TestExecInFrozenPodDoesNotBlockOthers(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	frozen, other := s.start(s.newSpec("sleep")), s.start(s.spec(container.ID{Pod: "other", Name: "c"}, "sleep"))
	echo := container.ExecSpec{Args: []string{"/prog", "say", "here"}}
	var wg sync.WaitGroup
	defer wg.Wait()
	s.must(s.Freeze(t.Context(), []string{frozen.Pod}, time.Minute, func(context.Context) error {
		wg.Go(func() {
			// On cgroup v1 runc sees the freezer, and refuses.
			if out, _, err := s.execOutput(frozen, echo); out != "here\n" && (s.groups.unified || err == nil) {
				t.Errorf("exec in the frozen Pod: %q, %v", out, err)
			}
		})
		if s.groups.unified {
			s.eventually("the exec was not sent", func() bool { return s.server.Calls() > 0 })
		}
		// Large requests force garbage collections in the resident process.
		large := echo
		for i := range 12 {
			large.Env = append(large.Env, fmt.Sprint("V", i, "=", strings.Repeat("x", 100<<10)))
		}
		for range 3 {
			if out, _, err := s.execOutput(other, large); out != "here\n" {
				t.Errorf("exec in another Pod: %q, %v", out, err)
			}
		}
		return nil
	}))
}
