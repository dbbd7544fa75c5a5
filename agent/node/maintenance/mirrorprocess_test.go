package maintenance

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// slowProcess is a mirror process whose replacement takes a minute.
type slowProcess struct {
	replaced atomic.Bool
	attempts int
}

func (p *slowProcess) Old() (string, bool) {
	if p.replaced.Load() {
		return "", true
	}
	return "v0.4.0", true
}

func (p *slowProcess) Replace(ctx context.Context) error {
	p.attempts++
	select {
	case <-time.After(time.Minute):
		p.replaced.Store(true)
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestReplaceMirrorProcess(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		process := &slowProcess{}
		cfg := testConfig(t) // has no installer, like a node that is upgraded by hand
		cfg.ForbidUpgrades = true
		cfg.MirrorProcess = process
		h := New(cfg)
		replace := func(timeoutSeconds int64) *skeinv1.HostCommand {
			return &skeinv1.HostCommand{Action: skeinv1.HostAction_HOST_ACTION_REPLACE_MIRROR_PROCESS, TimeoutSeconds: timeoutSeconds}
		}

		failure := run(t, h, replace(10))
		if report := inspect(t, h); !strings.Contains(failure, "deadline") || report.GetBusy() || report.GetOldMirrorProcess() != "v0.4.0" {
			t.Errorf("after a timeout: got failure %q and report %v", failure, report)
		}

		command := replace(120)
		command.Ticket = inspect(t, h).GetTicket()
		if err := h.Command(t.Context(), command); err != nil {
			t.Fatal(err)
		}
		if !inspect(t, h).GetBusy() {
			t.Error("the host is idle during the replacement")
		}
		h.workers.Wait()
		if report := inspect(t, h); report.GetFailure() != "" || report.GetBusy() || report.GetOldMirrorProcess() != "" {
			t.Errorf("after the replacement: got report %v", report)
		}

		if failure := run(t, h, replace(120)); failure != "" || process.attempts != 2 {
			t.Errorf("with a current process: got failure %q and %d attempts in all, want 2", failure, process.attempts)
		}
	})
}
