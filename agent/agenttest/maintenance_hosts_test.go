package agenttest

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/runtime/install"
)

const oldBuild, nextBuild = "v1.0.0", "v1.1.0"

// A fleet gives the machines of a cluster hosts that can reboot and install. It fails the test if two
// of them are taken down together.
type fleet struct {
	*Cluster
	hosts map[*Machine]*fleetHost

	lock    sync.Mutex // guards the hosts and actions
	actions []string   // such as "reboot n2"
}

// A fleetHost is the state of one host. A package is a file that holds a version.
type fleetHost struct {
	version string
	boots   int
	status  install.Status
	action  string    // in progress
	began   time.Time // of the action
	stopped bool      // the action has stopped the agent

	rebootRequired, forbidden, broken bool
}

func inFleet(t *testing.T, seed uint64, size int, test func(*fleet)) {
	t.Helper()
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{Cluster: emptyCluster(t, seed), hosts: map[*Machine]*fleetHost{}}
		root := t.TempDir()
		for i := range size {
			m := f.add(seed+uint64(i), root)
			f.hosts[m] = &fleetHost{version: oldBuild, status: install.Status{Type: install.TypeDeb, Spare: 1 << 30}}
			m.configure = f.configure
		}
		f.form(size)
		if f.eventually(time.Minute, "the cluster is healthy", f.settled) {
			test(f)
		}
		f.Stop()
		for _, p := range f.failed() {
			t.Error(p)
		}
	})
}

// change modifies a host while its agent runs.
func (f *fleet) change(m *Machine, change func(*fleetHost)) {
	f.lock.Lock()
	defer f.lock.Unlock()
	change(f.hosts[m])
}

func (f *fleet) configure(cfg *agent.Config, proc *process) {
	var h fleetHost
	f.change(proc.machine, func(current *fleetHost) { h = *current })
	cfg.Version = h.version
	cfg.ForbidUpgrades = h.forbidden
	if h.version == nextBuild {
		cfg.Format = nextFormat
	}
	describe := cfg.Host.Machine
	cfg.Host.Machine = func(cfg agent.Config) (containerspec.Machine, error) {
		m, err := describe(cfg)
		m.Info.BootID = fmt.Sprint("boot-", h.boots)
		return m, err
	}
	actions := hostActions{f, proc}
	cfg.Host.Installer = actions
	cfg.Host.Reboot = func(context.Context) error { return actions.begin("reboot", "") }
	cfg.Host.RebootRequired = func() (_ time.Duration, required bool) {
		f.change(proc.machine, func(h *fleetHost) { required = h.rebootRequired })
		return 0, required
	}
}

// hostActions is one agent's access to its host.
type hostActions struct {
	fleet *fleet
	proc  *process
}

func (a hostActions) do(change func(*fleetHost)) error {
	err := a.proc.enter()
	if err == nil {
		a.fleet.change(a.proc.machine, change)
	}
	return err
}

func (a hostActions) begin(action, ticket string) error {
	return a.do(func(h *fleetHost) {
		for m, other := range a.fleet.hosts {
			if other.action != "" {
				a.fleet.fail("%s of %s during the %s of %s", action, a.proc.machine.Name, other.action, m.Name)
			}
		}
		h.action = action
		h.began = time.Now()
		h.stopped = false
		a.fleet.actions = append(a.fleet.actions, action+" "+a.proc.machine.Name)
		if action != "reboot" {
			h.status.Busy = true
			h.status.Ticket = ticket
			h.status.Failure = ""
		}
	})
}

func (a hostActions) Status(context.Context) (status install.Status) {
	a.fleet.change(a.proc.machine, func(h *fleetHost) { status = h.status })
	return status
}

func (a hostActions) Stage(_ context.Context, path, checksum string) error {
	version, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return a.do(func(h *fleetHost) {
		h.status.Staged = install.Build{Checksum: checksum, Version: string(version), Format: nextFormat}
	})
}

func (a hostActions) Install(_ context.Context, ticket, _ string) error {
	return a.begin("install", ticket)
}

func (a hostActions) Revert(_ context.Context, ticket string) error { return a.begin("revert", ticket) }

func (a hostActions) Discard() error {
	return a.do(func(h *fleetHost) {
		h.status.Staged = install.Build{}
		h.status.Previous = ""
	})
}

// operate does what systemd and the supervisor would do by now: it stops an agent two seconds after a
// command, and starts the next one later.
func (f *fleet) operate() {
	for _, m := range f.machines {
		var stop, start func(*Machine)
		f.change(m, func(h *fleetHost) {
			switch elapsed := time.Since(h.began); {
			case h.action == "", elapsed < 2*time.Second:
			case !h.stopped && h.action == "reboot":
				h.stopped = true
				h.boots++
				h.rebootRequired = false
				stop = f.PowerOff
			case !h.stopped:
				h.stopped = true
				stop = f.Kill
			case h.action == "reboot" && (elapsed < 8*time.Second || h.broken):
			default:
				h.finish()
				start = f.Start
			}
		})
		if stop != nil {
			stop(m)
		} else if start != nil {
			start(m)
		}
	}
}

func (h *fleetHost) finish() {
	switch {
	case h.action == "install" && h.broken:
		h.status.Failure = "the agent exited"
	case h.action == "install":
		h.version, h.status.Previous = h.status.Staged.Version, h.version
	case h.action == "revert":
		h.version = h.status.Previous
		h.status.Previous = ""
	}
	h.action = ""
	h.status.Busy = false
	h.status.Staged = install.Build{}
}

// takeActions returns the actions since the last call.
func (f *fleet) takeActions() string {
	f.lock.Lock()
	defer f.lock.Unlock()
	text := strings.Join(f.actions, ", ")
	f.actions = nil
	return text
}
