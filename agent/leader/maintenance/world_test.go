package maintenance

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	oldVersion, newVersion = "v1.0.0", "v1.1.0"
	checksum               = "abc"
)

// A host models a node. It follows the rules for tickets of package node/maintenance.
type host struct {
	name, version, previous, drain, problem string
	boots                                   int
	ticket, failedTicket, failure           string
	staged                                  *skeinv1.StagedPackage
	action                                  *skeinv1.HostCommand // in progress
	remaining                               int                  // steps until the action ends
	staging                                 int                  // steps until the package is staged
	unreachable, broken, locked, required   bool
	stageError                              string
	oldProcess                              string
}

// A world is a cluster whose leader calls Step once per second.
type world struct {
	t           *testing.T
	hosts       []*host
	leader      *host
	op          *cluster.Operation
	timers      Timers
	now         time.Time
	serial      int
	actionSteps int      // how long a host is busy
	downSteps   int      // how long it is unreachable at the end of that time
	stageSteps  int      // how long it takes to stage a package
	log         []string // the actions that took a node down
	// adjust changes each observation, and send replaces the immediate delivery of commands.
	adjust func(*Observation)
	send   func(*host, *skeinv1.HostCommand)
}

func newWorld(t *testing.T, size int) *world {
	w := &world{t: t, actionSteps: 8, downSteps: 4, now: time.Date(2026, 3, 7, 3, 0, 0, 0, time.UTC), adjust: func(*Observation) {}}
	for i := range size {
		w.hosts = append(w.hosts, &host{name: fmt.Sprint("n", i+1), version: oldVersion})
	}
	w.leader = w.hosts[0]
	w.send = w.deliver
	return w
}

func (w *world) start(typ string) {
	o := w.observe()
	w.serial++
	w.op = NewOperation(cluster.OperationSpec{ID: fmt.Sprint(w.serial), Type: typ, Packages: []cluster.Package{{SHA256: checksum}}}, o.Names(), o)
	w.op.Status.Version = newVersion
	for i := range w.op.Status.Nodes {
		w.op.Status.Nodes[i].Package = checksum
	}
}

func (w *world) host(name string) *host {
	return w.hosts[slices.IndexFunc(w.hosts, func(h *host) bool { return h.name == name })]
}

func (w *world) observe() *Observation {
	o := &Observation{Now: w.now, Wall: w.now, Leader: w.leader.name, Nodes: map[string]Node{}, Voters: 1, Rebalanced: true}
	if len(w.hosts) >= 3 {
		o.Voters = 3
	}
	for _, h := range w.hosts {
		n := Node{Drain: h.drain, Problem: h.problem}
		if down := h.action != nil && h.remaining < w.downSteps; !h.unreachable && !down {
			w.serial++
			h.ticket = fmt.Sprint(w.serial)
			n.Report = &skeinv1.HostReport{
				Version: h.version, Format: 13, BootId: fmt.Sprint(h.boots), Ticket: h.ticket, Busy: h.action != nil, FailedTicket: h.failedTicket, Failure: h.failure,
				Packages: []string{checksum}, Staged: h.staged, PreviousVersion: h.previous, PackageManagerRunning: h.locked, RebootRequired: h.required,
				OldMirrorProcess: h.oldProcess, Staging: h.staging > 0,
			}
		}
		o.Nodes[h.name] = n
	}
	w.adjust(o)
	return o
}

func (w *world) deliver(h *host, c *skeinv1.HostCommand) {
	if h.unreachable || h.ticket == "" || c.GetTicket() != h.ticket || h.action != nil {
		return
	}

	h.ticket = ""
	switch c.GetAction() {
	case skeinv1.HostAction_HOST_ACTION_STAGE:
		h.staging = w.stageSteps
		h.failedTicket = c.GetTicket()
		h.failure = h.stageError
		if h.failure == "" {
			h.staged = &skeinv1.StagedPackage{Sha256: checksum, Version: newVersion, Format: 14}
		}
	case skeinv1.HostAction_HOST_ACTION_DISCARD:
		h.staged = nil
		h.previous = ""
	default:
		for _, other := range w.hosts {
			if other.action != nil {
				w.t.Fatalf("%s goes down while %s is down, after %v", h.name, other.name, w.log)
			}
		}
		h.action = c
		h.remaining = w.actionSteps
		w.log = append(w.log, c.GetAction().String()[len("HOST_ACTION_"):]+" "+h.name)
	}
}

// tick lets one second pass on the hosts.
func (w *world) tick() {
	w.now = w.now.Add(time.Second)
	for _, h := range w.hosts {
		h.staging = max(0, h.staging-1)
		h.remaining--
		if h.action == nil || h.remaining > 0 {
			continue
		}
		switch action := h.action.GetAction(); {
		case action == skeinv1.HostAction_HOST_ACTION_REBOOT:
			h.boots++
			h.unreachable = h.broken
			h.required = false
		case action == skeinv1.HostAction_HOST_ACTION_REVERT:
			h.version = h.previous
			h.previous = ""
		case h.broken:
			h.failedTicket = h.action.GetTicket()
			h.failure = "the agent exited"
			h.staged = nil
		case action == skeinv1.HostAction_HOST_ACTION_REPLACE_MIRROR_PROCESS:
			h.oldProcess = ""
		default:
			h.version, h.previous, h.staged = newVersion, h.version, nil
		}
		h.action = nil
		h.ticket = ""
	}
}

// commit applies the part of a decision that is stored in the log.
func (w *world) commit(d *Decision) {
	w.op = d.Operation
	w.timers = d.Timers
	if d.Drain != "" {
		w.host(d.Drain).drain = object.ReasonShutdown
	}
	if d.Undrain != "" {
		w.host(d.Undrain).drain = ""
	}
}

func (w *world) act(d *Decision) {
	for _, h := range w.hosts {
		if c := d.Commands[h.name]; c != nil {
			w.send(h, c)
		}
	}
	if d.StepDown {
		w.leader = w.hosts[(slices.Index(w.hosts, w.leader)+1)%3]
		w.timers = Timers{}
	}
}

func (w *world) step() {
	w.tick()
	d := Step(w.op, w.timers, w.observe())
	w.commit(&d)
	w.act(&d)
}

// until takes steps until a condition holds.
func (w *world) until(done func() bool) {
	w.t.Helper()
	for i := 0; !done(); i++ {
		w.step()
		if i > 5000 {
			w.t.Fatalf("the operation is stuck after %v: %+v", w.log, w.op.Status)
		}
	}
}

func (w *world) finish() {
	w.t.Helper()
	w.until(func() bool { return !w.op.Active() })
}
