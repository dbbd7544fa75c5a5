//go:build kernel

package runc

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

// No matter at which step of Start an agent is killed, the next agent finds either a running
// container or no container, and Start then succeeds.
func TestKilledDuringStart(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	killedAt(t, "start", "spec", "output", "root", "message", "volumes", "bundle", "run", "process")
}

// These are the steps that differ for a Pod with a user namespace.
func TestKilledDuringStartWithUserNamespace(t *testing.T) {
	if runUnderShim(t) || !supportsUsers(t) {
		return
	}
	killedAt(t, roleUsers, "users", "mapped", "root", "run")
}

func killedAt(t *testing.T, role string, steps ...string) {
	t.Helper()
	for _, step := range steps {
		t.Run(step, func(t *testing.T) {
			s := newFixture(t)
			v := s.victim(t, role, "sleep", step)
			_ = v.cmd.Wait()
			s.open()
			s.serve()
			id := container.ID{Pod: "pod", Name: "c0"}
			list, err := s.List(t.Context())
			s.must(err)
			if ran := step == "run" || step == "process"; ran != (len(list) == 1) {
				t.Fatalf("List = %+v, want the container to be listed only if runc had started it", list)
			}
			s.must(s.Prepare(t.Context(), container.Sandbox{Pod: "pod", Hostname: "h", Users: role == roleUsers}))
			s.must(s.Start(t.Context(), s.spec(id, "sleep")))
			current := s.status(id)
			if current.State != container.Running || (len(list) == 1 && list[0].PID != current.PID) {
				t.Errorf("after Start: got %+v, listed before: %+v", current, list)
			}
			s.awaitLine(id, "sleeping")
			s.must(s.Stop(t.Context(), id, time.Minute))
			if got := s.status(id); got.ExitCode != 0 {
				t.Errorf("after Stop: got %+v, want exit code 0", got)
			}
		})
	}
}

// Kill the agent at random times, so that runc itself is interrupted.
func TestKilledAtRandomTimes(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	killedAtRandom(t, 3)
}

func killedAtRandom(t *testing.T, rounds int) {
	t.Helper()
	s := newFixture(t)
	for range rounds {
		v := s.victim(t, "start", "sleep|sleep|sleep", "")
		v.awaitLine("ready")
		if err := sleep(t.Context(), time.Duration(rand.IntN(120))*time.Millisecond); err != nil {
			t.Fatal(err)
		}
		v.kill()
		s.open()
		stop := s.serve()
		s.prepare("pod")
		before, err := s.List(t.Context())
		s.must(err)
		for i := range 3 {
			id := container.ID{Pod: "pod", Name: fmt.Sprintf("c%d", i)}
			s.must(s.Start(t.Context(), s.spec(id, "sleep")))
			if got := s.status(id); got.State != container.Running {
				t.Errorf("%s: got %+v, want running", id, got)
			}
			s.awaitLine(id, "sleeping")
		}
		for _, b := range before {
			if current := s.status(b.ID); b.State != container.Running || current.PID != b.PID {
				t.Errorf("%s changed from %+v to %+v", b.ID, b, current)
			}
		}
		if list, err := s.List(t.Context()); err != nil || len(list) != 3 {
			t.Errorf("got %d containers, %v, want 3", len(list), err)
		}
		s.must(s.RemoveSandbox(t.Context(), "pod"))
		for _, left := range leftovers(s.Driver) {
			t.Errorf("left behind: %s", left)
		}
		stop()
	}
}
