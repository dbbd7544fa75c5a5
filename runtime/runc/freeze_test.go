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

func TestAFrozenPodStandsStillInTheKernelAndGoesOnAfter(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	spec := s.one("stubborn")
	s.heard(s.start(spec), "stubborn")
	group := s.podCgroup(spec.ID.Pod)
	s.must(s.Freeze(t.Context(), []string{spec.ID.Pod}, time.Minute, func(context.Context) error {
		if !s.groups.frozen(group) {
			t.Error("it is not frozen")
		}
		return nil
	}))
	if s.groups.frozen(group) {
		t.Error("it does not go on")
	}
	if _, err := os.Stat(filepath.Join(s.shim.Freezes(), spec.ID.Pod)); !os.IsNotExist(err) {
		t.Errorf("what tells the shim is left: %v", err)
	}
}

// On cgroup v2 a child that is cloned into a frozen Pod blocks the thread that cloned it, and the
// resident process would stop at its next garbage collection.
func TestAnExecInAFrozenPodHoldsUpNoOther(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	frozen, other := s.start(s.one("sleep")), s.start(s.spec(container.ID{Pod: "other", Name: "c"}, "sleep"))
	say := container.ExecSpec{Args: []string{"/prog", "say", "here"}}
	var waits sync.WaitGroup
	defer waits.Wait()
	s.must(s.Freeze(t.Context(), []string{frozen.Pod}, time.Minute, func(context.Context) error {
		waits.Go(func() {
			// On cgroup v1 runc sees the freezer, and refuses.
			if out, _, err := s.execSays(frozen, say); out != "here\n" && (s.groups.unified || err == nil) {
				t.Errorf("in the Pod that was frozen: %q, %v", out, err)
			}
		})
		if s.groups.unified {
			s.soon("the exec was not sent", func() bool { return s.server.Calls() > 0 })
		}
		// Large requests force garbage collections in the resident process.
		large := say
		for i := range 12 {
			large.Env = append(large.Env, fmt.Sprint("V", i, "=", strings.Repeat("x", 100<<10)))
		}
		for range 3 {
			if out, _, err := s.execSays(other, large); out != "here\n" {
				t.Errorf("in another Pod: %q, %v", out, err)
			}
		}
		return nil
	}))
}
