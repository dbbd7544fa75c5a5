// Package maintenance is a node's part of rolling upgrades and reboots. It reports on the host,
// stores packages, and runs the leader's commands.
//
// A command is valid only with a ticket from the node's last report. A ticket permits one command,
// expires within seconds, and does not survive the agent. A command that was delayed, repeated or
// sent by a former leader therefore has no effect.
package maintenance

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/install"
)

// An Installer replaces the node's build. The real implementation is [install.Installer].
type Installer interface {
	Status(ctx context.Context) install.Status
	Stage(ctx context.Context, path, checksum string) error
	Install(ctx context.Context, ticket, checksum string) error
	Revert(ctx context.Context, ticket string) error
	Discard() error
}

// A MirrorProcess is the node's process that serves mirrored volumes.
type MirrorProcess interface {
	// Old returns the version of the process, or "" if there is no process or it has the agent's
	// version. known is false while the agent is connecting to it.
	Old() (version string, known bool)
	// Replace restarts the process, and the Pods that use its volumes.
	Replace(ctx context.Context) error
}

// Config configures a Host.
type Config struct {
	Name    string
	Dir     string // holds the packages and the record of a reboot
	Version string
	Format  uint32
	Arch    string
	BootID  string
	// Reboot begins a reboot. After an error, the host must stay up. If it is nil, the node refuses
	// reboots.
	Reboot func(context.Context) error
	// RebootRequired reports whether the operating system asks for a reboot, and since when. It may be nil.
	RebootRequired func() (due time.Duration, required bool)
	// Installer is nil if the node refuses upgrades.
	Installer      Installer
	ForbidUpgrades bool
	MirrorProcess  MirrorProcess // may be nil
	// Fetch copies a package from another node.
	Fetch  func(ctx context.Context, node, checksum string) (io.ReadCloser, error)
	Logger *slog.Logger
}

const (
	ticketLifetime = 15 * time.Second
	// commandTimeout limits how long the host may take to accept a command.
	commandTimeout = 30 * time.Second
	// shutdownLimit is how long a host may still go down after a reboot began. systemd forces the
	// reboot after 30 minutes.
	shutdownLimit = 35 * time.Minute
	stageTimeout  = time.Hour
)

// ErrStale is the error for a command without the current ticket.
var ErrStale = errors.New("the command's ticket is no longer valid")

const notAService = `its agent does not run as the systemd service "skein"`

// A Host runs the leader's commands.
type Host struct {
	cfg     Config
	ctx     context.Context
	cancel  context.CancelFunc
	workers sync.WaitGroup
	// turn is held during a report or a command, so that no report misses a command that has been
	// accepted. It guards the fields below.
	turn chan struct{}

	ticket       string
	issued       time.Time
	rebooting    time.Time // when the reboot began, or when this agent started if that is later
	staging      bool
	replacing    bool // the mirror process
	failedTicket string
	failure      string
}

// New returns a Host. The caller must call Run.
func New(cfg Config) *Host {
	h := &Host{cfg: cfg, turn: make(chan struct{}, 1)}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	if boot, err := os.ReadFile(h.rebootFile()); err == nil && string(boot) == cfg.BootID {
		h.rebooting = time.Now()
	}
	return h
}

// Run waits until ctx is done, and then cancels any staging or replacement.
func (h *Host) Run(ctx context.Context) error {
	<-ctx.Done()
	h.cancel()
	h.turn <- struct{}{} // no command starts a worker after this
	h.unlock()
	h.workers.Wait()
	return nil
}

// rebootFile holds the ID of the boot in which the last reboot began.
func (h *Host) rebootFile() string { return filepath.Join(h.cfg.Dir, "reboot") }

func (h *Host) lock(ctx context.Context) error {
	select {
	case h.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (h *Host) unlock() { <-h.turn }

// Inspect reports on the host.
func (h *Host) Inspect(ctx context.Context, req *skeinv1.InspectHostRequest) (*skeinv1.HostReport, error) {
	if err := h.lock(ctx); err != nil {
		return nil, err
	}
	defer h.unlock()
	report := h.report(ctx)
	if req.GetNewTicket() {
		h.ticket = rand.Text()
		h.issued = time.Now()
		report.Ticket = h.ticket
	}
	return report, nil
}

func (h *Host) report(ctx context.Context) *skeinv1.HostReport {
	r := &skeinv1.HostReport{
		Node: h.cfg.Name, Version: h.cfg.Version, Format: h.cfg.Format, Arch: h.cfg.Arch, BootId: h.cfg.BootID,
		Busy: !h.rebooting.IsZero() && time.Since(h.rebooting) < shutdownLimit, Staging: h.staging,
		FailedTicket: h.failedTicket, Failure: h.failure, Packages: h.packages(),
		UpgradeRefusal: notAService,
	}
	if h.cfg.RebootRequired != nil {
		due, required := h.cfg.RebootRequired()
		r.RebootRequired = required
		r.RebootDueSeconds = int64(due.Seconds())
	}
	if h.cfg.Reboot == nil {
		r.RebootRefusal = notAService
	} else if h.cfg.BootID == "" {
		r.RebootRefusal = "its kernel reports no boot ID"
	}
	if h.cfg.Installer != nil {
		s := h.cfg.Installer.Status(ctx)
		r.UpgradeRefusal = s.Refusal
		r.PackageType = s.Type
		r.PackageManagerRunning = s.Locked
		r.SpareBytes = min(s.Spare, h.freeBytes())
		r.PreviousVersion = s.Previous
		r.Busy = r.Busy || s.Busy
		if s.Staged.Checksum != "" {
			r.Staged = &skeinv1.StagedPackage{Sha256: s.Staged.Checksum, Version: s.Staged.Version, Format: s.Staged.Format}
		}
		if h.failure == "" && s.Failure != "" {
			r.FailedTicket = s.Ticket
			r.Failure = s.Failure
		}
	}
	if h.cfg.MirrorProcess != nil {
		version, known := h.cfg.MirrorProcess.Old()
		r.OldMirrorProcess = version
		r.MirrorProcessUnknown = !known
		r.Busy = r.Busy || h.replacing
	}
	if h.cfg.ForbidUpgrades {
		r.UpgradeRefusal = "its setting SKEIN_FORBID_UPGRADES forbids upgrades through the API"
	}
	return r
}

// Command runs a command. It returns an error only if it ignored the command. Later reports show the
// outcome.
func (h *Host) Command(ctx context.Context, c *skeinv1.HostCommand) error {
	if err := h.lock(ctx); err != nil {
		return err
	}
	defer h.unlock()
	if h.ticket == "" || c.GetTicket() != h.ticket || time.Since(h.issued) > ticketLifetime || h.ctx.Err() != nil {
		return ErrStale
	}
	h.ticket = ""
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), commandTimeout)
	defer cancel()
	report := h.report(ctx)
	if report.GetBusy() || report.GetStaging() && c.GetAction() != skeinv1.HostAction_HOST_ACTION_REBOOT {
		return errors.New("an earlier command is still running")
	}
	h.cfg.Logger.Info("running the leader's command", "action", c.GetAction().String())
	h.record(c, h.execute(ctx, c, report))
	return nil
}

func (h *Host) record(c *skeinv1.HostCommand, err error) {
	h.failedTicket = ""
	h.failure = ""
	if err != nil {
		h.failedTicket = c.GetTicket()
		h.failure = err.Error()
		h.cfg.Logger.Warn("the leader's command failed", "action", c.GetAction().String(), "err", err)
	}
}

func (h *Host) execute(ctx context.Context, c *skeinv1.HostCommand, report *skeinv1.HostReport) error {
	switch action := c.GetAction(); {
	case action == skeinv1.HostAction_HOST_ACTION_REBOOT && report.GetRebootRefusal() != "":
		return errors.New(report.GetRebootRefusal())
	case action == skeinv1.HostAction_HOST_ACTION_REBOOT:
		return h.reboot(ctx)
	case action == skeinv1.HostAction_HOST_ACTION_DISCARD && h.cfg.Installer != nil:
		return errors.Join(os.RemoveAll(h.packageDir()), h.cfg.Installer.Discard())
	case action == skeinv1.HostAction_HOST_ACTION_DISCARD:
		return os.RemoveAll(h.packageDir())
	case action == skeinv1.HostAction_HOST_ACTION_REPLACE_MIRROR_PROCESS: // installs nothing, so it is never refused
		if report.GetOldMirrorProcess() != "" {
			h.replacing = true
			h.workers.Go(func() { h.replaceMirrorProcess(c) })
		}
		return nil
	case report.GetUpgradeRefusal() != "":
		return errors.New(report.GetUpgradeRefusal())
	case action == skeinv1.HostAction_HOST_ACTION_STAGE:
		h.staging = true
		h.workers.Go(func() { h.stage(c) })
		return nil
	case action == skeinv1.HostAction_HOST_ACTION_INSTALL:
		return h.cfg.Installer.Install(ctx, c.GetTicket(), c.GetSha256())
	case action == skeinv1.HostAction_HOST_ACTION_REVERT:
		return h.cfg.Installer.Revert(ctx, c.GetTicket())
	default:
		return fmt.Errorf("unknown action %d", action)
	}
}

// reboot records the reboot first, so that an agent that starts before the host is down does not
// report it as idle.
func (h *Host) reboot(ctx context.Context) error {
	err := os.MkdirAll(h.cfg.Dir, 0o700)
	if err == nil {
		err = atomicfile.WriteUnsynced(h.rebootFile(), []byte(h.cfg.BootID))
	}
	if err != nil {
		return fmt.Errorf("record the reboot: %w", err)
	}
	if err := h.cfg.Reboot(ctx); err != nil {
		return errors.Join(fmt.Errorf("reboot: %w", err), os.Remove(h.rebootFile()))
	}
	h.rebooting = time.Now()
	return nil
}

func (h *Host) stage(c *skeinv1.HostCommand) {
	ctx, cancel := context.WithTimeout(h.ctx, stageTimeout)
	defer cancel()
	path, err := h.obtain(ctx, c)
	if err == nil {
		err = h.cfg.Installer.Stage(ctx, path, c.GetSha256())
	}
	h.turn <- struct{}{}
	defer h.unlock()
	h.staging = false
	if h.ctx.Err() == nil && !errors.Is(err, errNoSource) { // otherwise the leader repeats the command
		h.record(c, err)
	}
}

func (h *Host) replaceMirrorProcess(c *skeinv1.HostCommand) {
	ctx, cancel := context.WithTimeout(h.ctx, time.Duration(c.GetTimeoutSeconds())*time.Second)
	defer cancel()
	err := h.cfg.MirrorProcess.Replace(ctx)

	h.turn <- struct{}{}
	defer h.unlock()
	h.replacing = false
	if h.ctx.Err() == nil { // otherwise the leader repeats the command for the next agent
		h.record(c, err)
	}
}
