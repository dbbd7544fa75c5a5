//go:build kernel

package runc

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

// Whichever line of Start an agent is killed at, the next one is left with a
// container that runs, or with none, and can start it.
func TestAnAgentKilledInTheMiddleOfStart(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	killedAt(t, "start", "spec", "output", "root", "message", "volumes", "bundle", "run", "process")
}

// These are the steps that differ for a Pod with a user namespace.
func TestAnAgentKilledInTheMiddleOfStartWithUsers(t *testing.T) {
	if runUnderShim(t) || !supportsUsers(t) {
		return
	}
	killedAt(t, roleUsers, "users", "mapped", "root", "run")
}

func killedAt(t *testing.T, role string, steps ...string) {
	t.Helper()
	for _, at := range steps {
		t.Run(at, func(t *testing.T) {
			s := newScene(t)
			v := s.victim(t, role, "sleep", at)
			_ = v.cmd.Wait()
			s.open()
			s.serve()
			id := container.ID{Pod: "pod", Name: "c0"}
			list, err := s.List(t.Context())
			s.must(err)
			if ran := at == "run" || at == "process"; ran != (len(list) == 1) {
				t.Fatalf("listed: %+v", list)
			}
			s.must(s.Prepare(t.Context(), container.Sandbox{Pod: "pod", Hostname: "h", Users: role == roleUsers}))
			s.must(s.Start(t.Context(), s.spec(id, "sleep")))
			now := s.status(id)
			if now.State != container.Running || (len(list) == 1 && list[0].PID != now.PID) {
				t.Errorf("then: %+v, before: %+v", now, list)
			}
			s.heard(id, "sleeping")
			s.must(s.Stop(t.Context(), id, time.Minute))
			if got := s.status(id); got.ExitCode != 0 {
				t.Errorf("stopped: %+v", got)
			}
		})
	}
}

// The same with the time left to chance: runc itself is in the middle of things.
func TestAnAgentKilledWhileRuncWorks(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	killedAtRandom(t, 3)
}

func killedAtRandom(t *testing.T, rounds int) {
	t.Helper()
	s := newScene(t)
	for range rounds {
		v := s.victim(t, "start", "sleep|sleep|sleep", "")
		v.hear("ready")
		if err := pause(t.Context(), time.Duration(rand.IntN(120))*time.Millisecond); err != nil {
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
				t.Errorf("%s: %+v", id, got)
			}
			s.heard(id, "sleeping")
		}
		for _, b := range before {
			if now := s.status(b.ID); b.State != container.Running || now.PID != b.PID {
				t.Errorf("%s was %+v and is %+v", b.ID, b, now)
			}
		}
		if list, err := s.List(t.Context()); err != nil || len(list) != 3 {
			t.Errorf("%d containers, %v", len(list), err)
		}
		s.must(s.RemoveSandbox(t.Context(), "pod"))
		for _, left := range leftovers(s.Driver) {
			t.Errorf("left behind: %s", left)
		}
		stop()
	}
}
