package maintenance

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/install"
)

const (
	reboot = skeinv1.HostAction_HOST_ACTION_REBOOT
	stage  = skeinv1.HostAction_HOST_ACTION_STAGE
)

func testConfig(t *testing.T) Config {
	return Config{Name: "n1", Dir: t.TempDir() + "/maintenance", BootID: "first", Logger: slog.New(slog.DiscardHandler)}
}

func inspect(t *testing.T, h *Host) *skeinv1.HostReport {
	t.Helper()
	report, err := h.Inspect(t.Context(), &skeinv1.InspectHostRequest{NewTicket: true})
	if err != nil {
		t.Fatal(err)
	}
	return report
}

// run sends a valid command and returns its failure.
func run(t *testing.T, h *Host, c *skeinv1.HostCommand) string {
	t.Helper()
	c.Ticket = inspect(t, h).GetTicket()
	if err := h.Command(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	h.workers.Wait()
	if report := inspect(t, h); report.GetFailedTicket() == c.GetTicket() {
		return report.GetFailure()
	}
	return ""
}

func TestStaleCommandsHaveNoEffect(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig(t)
		reboots := 0
		cfg.Reboot = func(context.Context) error { reboots++; return nil }
		h := New(cfg)
		wantStale := func(name, ticket string) {
			if err := h.Command(t.Context(), &skeinv1.HostCommand{Ticket: ticket, Action: reboot}); !errors.Is(err, ErrStale) {
				t.Errorf("%s: Command = %v", name, err)
			}
		}
		wantStale("no ticket", "")
		ticket := inspect(t, h).GetTicket()
		inspect(t, h)
		wantStale("after another report", ticket)
		ticket = inspect(t, h).GetTicket()
		time.Sleep(ticketLifetime + time.Second)
		wantStale("late", ticket)
		ticket = inspect(t, h).GetTicket()
		h = New(cfg)
		wantStale("after a restart", ticket)

		ticket = inspect(t, h).GetTicket()
		h.Inspect(t.Context(), &skeinv1.InspectHostRequest{}) // a user's request keeps the ticket
		if err := h.Command(t.Context(), &skeinv1.HostCommand{Ticket: ticket, Action: reboot}); err != nil {
			t.Error(err)
		}
		wantStale("repeated", ticket)
		if reboots != 1 || !inspect(t, h).GetBusy() || !inspect(t, New(cfg)).GetBusy() {
			t.Errorf("got %d reboots, want 1 and a host that is busy, also for its next agent", reboots)
		}

		cfg.BootID = "second"
		if inspect(t, New(cfg)).GetBusy() {
			t.Error("the host is busy after the reboot")
		}
	})
}

func TestFailedRebootLeavesTheHostIdle(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.Reboot = func(context.Context) error { return errors.New("inhibited") }
	h := New(cfg)
	if got := run(t, h, &skeinv1.HostCommand{Action: reboot}); got != "reboot: inhibited" || inspect(t, h).GetBusy() || inspect(t, New(cfg)).GetBusy() {
		t.Errorf("got failure %q and report %v", got, inspect(t, h))
	}
}

// fakeInstaller records the content that it staged. Its other actions panic.
type fakeInstaller struct {
	Installer
	staged string
}

func (*fakeInstaller) Status(context.Context) install.Status { return install.Status{} }

func (f *fakeInstaller) Stage(_ context.Context, path, _ string) error {
	content, err := os.ReadFile(path)
	f.staged = string(content)
	return err
}

func TestHostRefuses(t *testing.T) {
	t.Parallel()
	forbidding := testConfig(t)
	forbidding.Installer = &fakeInstaller{}
	forbidding.ForbidUpgrades = true
	for _, action := range []skeinv1.HostAction{stage, skeinv1.HostAction_HOST_ACTION_INSTALL, skeinv1.HostAction_HOST_ACTION_REVERT, reboot} {
		if got := run(t, New(testConfig(t)), &skeinv1.HostCommand{Action: action}); got != notAService {
			t.Errorf("%s without host actions: got failure %q", action, got)
		}
		if got := run(t, New(forbidding), &skeinv1.HostCommand{Action: action}); action != reboot && !strings.Contains(got, "SKEIN_FORBID_UPGRADES") {
			t.Errorf("%s although upgrades are forbidden: got failure %q", action, got)
		}
	}
}

func TestPackagesAreVerified(t *testing.T) {
	t.Parallel()
	sum := fmt.Sprintf("%x", sha256.Sum256([]byte("good")))
	for _, tt := range []struct {
		sources, checksum string
		size              int64
		staged, failure   string
	}{
		{"evil broken good", sum, 4, "good", ""},
		{"evil", sum, 4, "", "copy the package from node evil: checksum mismatch"},
		{"broken", sum, 4, "", ""}, // the leader tries again
		{"good", sum, 1 << 60, "", "not enough disk space"},
		{"good", "../../format", 4, "", "invalid checksum"},
	} {
		cfg := testConfig(t)
		installer := &fakeInstaller{}
		cfg.Installer = installer
		cfg.Fetch = func(_ context.Context, node, _ string) (io.ReadCloser, error) {
			if node == "broken" {
				return io.NopCloser(iotest.ErrReader(io.ErrUnexpectedEOF)), nil
			}
			return io.NopCloser(strings.NewReader(node)), nil
		}
		h := New(cfg)
		failure := run(t, h, &skeinv1.HostCommand{Action: stage, Sha256: tt.checksum, Size: tt.size, Sources: strings.Fields(tt.sources)})
		if installer.staged != tt.staged || !strings.Contains(failure, tt.failure) || (failure == "") != (tt.failure == "") || (h.packages() == nil) != (tt.staged == "") {
			t.Errorf("%+v: staged %q, stored %v and failed with %q", tt, installer.staged, h.packages(), failure)
		}
	}
}
