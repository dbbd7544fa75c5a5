package handover

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

func TestVolumeThatIsDeletedDuringAMoveKeepsItsClaim(t *testing.T) {
	t.Parallel()
	for _, createdAgain := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, dockerproject.OutPreparing)
			w.setFailure(failAt("after record OutStarting", errors.New("power cut")))
			if err := w.move().Out(t.Context()); err == nil {
				t.Fatal("the move was not interrupted")
			}
			w.setFailure(nil)

			w.check(os.RemoveAll(filepath.Dir(w.paths["db"])))
			if createdAgain {
				w.check(os.MkdirAll(w.paths["db"], 0o755))
			}
			f := clierr.From(w.move().Out(t.Context()))

			if f.Code != clierr.ExitRolledBack || !w.podsRun || w.claims["db"] != w.accepted["db"] {
				t.Errorf("the result is %+v, and the claim has %q; want skein to resume with %q", f, w.claims["db"], w.accepted["db"])
			}
			if !strings.Contains(w.output.String(), "volume shop/db lacks anything that Docker has written") {
				t.Errorf("no warning in:\n%s", &w.output)
			}
		})
	}
}

func TestFullDiskDuringAResumeKeepsDockersWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, dockerproject.OutPreparing)
		w.setFailure(func(step string) error {
			return map[string]error{"start shop-web-1": errors.New("port is already allocated"), "replace db": syscall.ENOSPC}[step]
		})

		f := clierr.From(w.move().Out(t.Context()))
		if !strings.Contains(f.Message, "the newest data is in "+w.paths["db"]) || w.podsRun {
			t.Errorf("the result is %+v, and Pods run: %v", f, w.podsRun)
		}

		w.setFailure(nil)
		expectResumed("port is already allocated")(w, w.move().Out(t.Context()))
	})
}

func TestResumeNeedsNoRoomForUnchangedVolumes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, dockerproject.OutPreparing)
		w.setFailure(func(step string) error {
			return map[string]error{"start shop-web-1": errors.New("port is already allocated"), "replace web": syscall.ENOSPC}[step]
		})

		expectResumed("port is already allocated")(w, w.move().Out(t.Context()))
	})
}
