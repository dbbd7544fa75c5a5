package node

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/object/core"
)

// A fakeGuard holds back all containers, in Check or only in Begin.
type fakeGuard struct {
	held     atomic.Bool
	holdLate atomic.Bool
}

func (g *fakeGuard) Check(string) error {
	if g.held.Load() {
		return errors.New("it runs in Docker")
	}
	return nil
}

func (g *fakeGuard) Begin(namespace string) (done func(), _ error) {
	if g.holdLate.Swap(false) {
		g.held.Store(true)
	}
	return func() {}, g.Check(namespace)
}

func TestGuardHoldsBackContainers(t *testing.T) {
	for _, late := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w, _ := scriptedWorld(t, nil)
			guard := &fakeGuard{}
			guard.held.Store(!late)
			guard.holdLate.Store(late)
			n := w.newNode(func(cfg *Config) { cfg.Docker = guard })
			defer w.runNode(n)()

			w.putObject(servicePod("db"))
			advance(time.Minute + time.Second/2)
			pod := w.get("db")
			if problem := core.ProblemOf(pod); problem.Reason != reasonDocker || n.RunsNamespace(t.Context(), pod.Namespace) {
				t.Errorf("late = %v: the Pod has the problem %+v, and runs %v", late, problem, w.running("db"))
			}

			guard.held.Store(false)
			n.WakeNamespace(pod.Namespace)
			advance(100 * time.Millisecond)
			if !n.RunsNamespace(t.Context(), pod.Namespace) || n.RunsNamespace(t.Context(), "other") {
				t.Errorf("late = %v: after the hold, the Pod runs %v", late, w.running("db"))
			}
		})
	}
}
