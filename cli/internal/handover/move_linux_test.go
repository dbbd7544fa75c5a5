package handover

import (
	"context"
	"errors"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// interruptEachStep runs a command once for each of its steps, ends it there, and then repeats it. cause
// makes a step fail in both runs, and may be nil.
func interruptEachStep(t *testing.T, phase dockerproject.Phase, cause func(step string) error, command func(context.Context, *Move) error, expect func(*world, error)) {
	t.Parallel()
	for cut, reached := 1, true; reached && !t.Failed(); cut++ {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, phase)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()

			steps := 0
			w.setFailure(func(step string) error {
				steps++
				if steps == cut {
					t.Logf("interrupted: %s", step)
					cancel()
				}
				if steps >= cut || cause == nil {
					return ctx.Err()
				}
				return cause(step)
			})
			err := command(ctx, w.move())
			synctest.Wait()
			reached = ctx.Err() != nil

			w.setFailure(cause)
			if stored := w.move().phase(); reached && stored.Moving() {
				if err == nil {
					t.Error("an interrupted move has succeeded")
				}
				err = command(t.Context(), w.move())
			} else if reached {
				err = context.Canceled
			}
			expect(w, err)
		})
	}
}

func moveOut(ctx context.Context, m *Move) error { return m.Out(ctx) }

func failAt(name string, err error) func(string) error {
	return func(step string) error {
		if step == name {
			return err
		}
		return nil
	}
}

func expectSuccess(w *world, err error) {
	if err != nil && !errors.Is(err, context.Canceled) {
		w.t.Errorf("the move has failed: %v", err)
	}
	w.expectInDocker()
}

func expectResumed(reason string) func(*world, error) {
	return func(w *world, err error) {
		f := clierr.From(err)
		if !errors.Is(err, context.Canceled) && (f.Code != clierr.ExitRolledBack || !strings.Contains(f.Message, reason)) {
			w.t.Errorf("the result is %+v, want a resumed project and the reason %q", f, reason)
		}
		w.expectInSkein()
	}
}

func TestMoveOutContinuesAfterEachStep(t *testing.T) {
	interruptEachStep(t, dockerproject.OutPreparing, nil, moveOut, expectSuccess)
}

func TestFailedMoveOutKeepsDockersWrites(t *testing.T) {
	cause := failAt("start shop-web-1", errors.New("port is already allocated"))
	interruptEachStep(t, dockerproject.OutPreparing, cause, moveOut, func(w *world, err error) {
		if !strings.Contains(w.accepted["db"], "docker") {
			w.t.Error("Docker has written nothing")
		}
		expectResumed("port is already allocated")(w, err)
	})
}

func TestFullDiskResumesTheProject(t *testing.T) {
	interruptEachStep(t, dockerproject.OutPreparing, failAt("after read web", syscall.ENOSPC), moveOut, expectResumed("has no room for volume shop/web"))
}

func TestFailedRenameResumesTheProject(t *testing.T) {
	interruptEachStep(t, dockerproject.OutPreparing, failAt("after Give", syscall.EIO), moveOut, expectResumed("input/output error"))
}

func TestPodsThatDoNotStopResumeTheProject(t *testing.T) {
	interruptEachStep(t, dockerproject.OutPreparing, failAt("stop pods", errors.New("node n2 is down")), moveOut, expectResumed("node n2 is down"))
}

func TestCrashInDockerFailsTheMoveUnlessSkeinHadIt(t *testing.T) {
	t.Parallel()
	for _, unready := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, dockerproject.OutPreparing)
			time.AfterFunc(3*time.Second, func() {
				w.engine.Edit("shop-web-1", func(c *dockerengine.Container) {
					c.State.Running = false
					c.State.ExitCode = 3
				})
			})
			m := w.move()
			m.Group[0].Containers[1].Unready = unready

			err := m.Out(t.Context())
			if unready {
				w.check(err)
			} else {
				expectResumed("container shop-web-1 has exited with code 3")(w, err)
			}
		})
	}
}

func TestUnfinishedMoveNamesItsCommand(t *testing.T) {
	t.Parallel()
	w := newWorld(t, dockerproject.OutPreparing)
	w.setFailure(failAt("record OutStarting", errors.New("no leader")))

	f := clierr.From(w.move().Out(t.Context()))
	if !strings.Contains(f.Message, "unfinished") || f.Hint != `to continue, run "skein again"` {
		t.Errorf("the result is %+v", f)
	}
}
