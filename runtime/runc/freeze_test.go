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

// On cgroup v2, cloning a child into a frozen Pod blocks the thread that clones it. The resident
// process must not hang at its next garbage collection because of that thread.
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
			// On cgroup v1, runc detects that the cgroup is frozen and returns an error.
			if out, _, err := s.execOutput(frozen, echo); out != "here\n" && (s.groups.unified || err == nil) {
				t.Errorf("exec in the frozen Pod returned %q, %v; want it to succeed after the thaw, or to fail on cgroup v1", out, err)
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
				t.Errorf("exec in another Pod returned %q, %v; want it to succeed", out, err)
			}
		}
		return nil
	}))
}
