package maintenance

import (
	"encoding/json"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object/cluster"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const upgrade, reboot = cluster.OperationUpgrade, cluster.OperationReboot

// always applies a change to each later observation.
func always(change func(*Observation)) func(*world) { return func(w *world) { w.adjust = change } }

func onNode(name string, change func(*Node)) func(*world) {
	return always(func(o *Observation) {
		n := o.Nodes[name]
		change(&n)
		o.Nodes[name] = n
	})
}

func afterActions(w *world, n int) {
	w.until(func() bool {
		return len(w.log) == n && !slices.ContainsFunc(w.hosts, func(h *host) bool { return h.action != nil })
	})
}

func TestOperations(t *testing.T) {
	t.Parallel()
	const upgraded, rebooted = "INSTALL n2, INSTALL n3, INSTALL n1", "REBOOT n2, REBOOT n3, REBOOT n1"
	degraded := func(ready int) func(*world) {
		return always(func(o *Observation) { o.Degraded = map[string]Readiness{"web": {ready, 3}} })
	}
	for name, tt := range map[string]struct {
		typ     string
		size    int
		run     func(*world) // after the start
		actions string
		outcome string
	}{
		"upgrade":              {upgrade, 3, nil, upgraded, "Done"},
		"upgrade of one node":  {upgrade, 1, nil, "INSTALL n1", "Done"},
		"upgrade of two nodes": {upgrade, 2, nil, "INSTALL n2, INSTALL n1", "Done"},
		"reboot":               {reboot, 3, nil, rebooted, "Done"},
		"reboot of one node":   {reboot, 1, nil, "REBOOT n1", "Done"},
		"reboot of two nodes":  {reboot, 2, nil, "REBOOT n2, REBOOT n1", "Done"},
		"new leader goes last": {upgrade, 3, func(w *world) { w.leader = w.hosts[1] }, "INSTALL n3, INSTALL n1, INSTALL n2", "Done"},

		"the last node cannot stage": {upgrade, 3, func(w *world) { w.hosts[0].stageError = "no space" }, "", "Stopped: node n1: no space"},
		"staging takes too long":     {upgrade, 3, func(w *world) { w.stageSteps = 1000 }, "", "timed out after 15m: copying and checking the package on n2"},
		"node is lost while staging": {upgrade, 3, func(w *world) { w.hosts[2].unreachable = true }, "", "timed out after 15m: node n3 is not responding"},
		"lower stored format":        {upgrade, 3, onNode("n3", func(n *Node) { n.Report.Format = 15 }), "", "Stopped: node n3: the package is a downgrade"},
		"other version in package":   {upgrade, 3, func(w *world) { w.op.Status.Version = "v2" }, "", "contains version v1.1.0 instead of v2"},
		"package is lost":            {upgrade, 1, onNode("n1", func(n *Node) { n.Report.Packages = nil }), "", "no node has its package"},
		"new build crashes":          {upgrade, 3, func(w *world) { w.hosts[2].broken = true }, "INSTALL n2, INSTALL n3", "Stopped: node n3: the agent exited"},
		"dpkg is locked":             {upgrade, 3, func(w *world) { w.hosts[1].locked = true }, "", "timed out after 15m: the package manager is running on node n2"},
		"new build breaks Pods":      {upgrade, 3, func(w *world) { afterActions(w, 1); degraded(2)(w) }, "INSTALL n2", "web has 2 of 3 Pods ready"},
		"unhealthy while settling":   {upgrade, 3, func(w *world) { afterActions(w, 3); w.step(); w.hosts[1].problem = "sick" }, upgraded, "Stopped: timed out after 17m: sick"},
		"abort while settling": {upgrade, 3, func(w *world) {
			w.until(func() bool { return w.op.Status.Phase == cluster.PhaseSettling })
			Abort(w.op)
		}, upgraded + ", REVERT n3, REVERT n1, REVERT n2", "Aborted"},
		"abort during an installation": {upgrade, 3, func(w *world) {
			w.until(func() bool { return len(w.log) == 1 })
			Abort(w.op)
		}, "INSTALL n2, REVERT n2", "Aborted"},
		"abort reverts the unhealthy node first": {upgrade, 3, func(w *world) {
			afterActions(w, 2)
			degraded(0)(w)
			w.hosts[2].problem = "sick"
			w.finish()
			Abort(w.op)
			afterActions(w, 3)
			w.hosts[2].problem = ""
		}, "INSTALL n2, INSTALL n3, REVERT n3, REVERT n2", "Aborted"},
		"finished by hand": {upgrade, 3, func(w *world) {
			w.hosts[2].broken = true
			w.finish()
			for _, h := range w.hosts {
				h.version = "v1.1.1"
			}
			w.step()
		}, "INSTALL n2, INSTALL n3", "Done: all nodes run v1.1.1"},
		"a failed abort never becomes final": {upgrade, 1, func(w *world) {
			afterActions(w, 1)
			w.hosts[0].previous = ""
			Abort(w.op)
			w.finish()
			w.step()
		}, "INSTALL n1", "Stopped: node n1: it no longer has a copy of v1.0.0"},

		"node does not return":   {reboot, 3, func(w *world) { w.hosts[1].broken = true }, "REBOOT n2", "Stopped: timed out after 15m: waiting for node n2 to return"},
		"node returns unhealthy": {reboot, 3, func(w *world) { afterActions(w, 1); w.hosts[1].problem = "sick" }, "REBOOT n2", "sick"},
		"another node is down":   {reboot, 3, func(w *world) { w.hosts[2].unreachable = true }, "", "node n3 is not responding"},
		"another node fails during the drain": {reboot, 3, func(w *world) {
			w.until(func() bool { return w.hosts[1].drain != "" })
			w.hosts[2].problem = "sick"
		}, "", "sick"},
		"another node is drained": {reboot, 3, onNode("n3", func(n *Node) { n.Drain = "user" }), "", "node n3 is being drained"},
		"mirror is not in sync":   {reboot, 3, always(func(o *Observation) { o.Volumes = "resync" }), "", "resync"},
		"voters are changing":     {reboot, 3, always(func(o *Observation) { o.Quorum = "voters" }), "", "voters"},
		"budget":                  {reboot, 3, onNode("n3", func(n *Node) { n.Budget = "budget" }), "REBOOT n2", "budget"},
		"Pods are moving":         {reboot, 3, onNode("n2", func(n *Node) { n.Moving = "moving" }), "", "moving"},
		"DNS records are cached":  {reboot, 3, onNode("n3", func(n *Node) { n.Departure = zones.Departure{Reason: "TTL", Limit: time.Hour} }), "REBOOT n2", "TTL"},
		"DNS provider is down":    {reboot, 3, onNode("n3", func(n *Node) { n.Departure = zones.Departure{Reason: "removing", Limit: time.Minute} }), rebooted, "Done"},
		"degraded from the start": {reboot, 3, func(w *world) { degraded(1)(w); w.start(reboot) }, rebooted, "Done"},
		"degraded further":        {reboot, 3, func(w *world) { degraded(2)(w); w.start(reboot); degraded(1)(w) }, "", "web has 1 of 3"},
		"commands never arrive":   {reboot, 3, func(w *world) { w.send = func(*host, *skeinv1.HostCommand) {} }, "", "did not act on 10 commands"},
		"node is removed":         {reboot, 4, func(w *world) { w.hosts = w.hosts[:3] }, rebooted, "Done"},
		"failed rebalance":        {reboot, 1, always(func(o *Observation) { o.RebalanceError = errors.New("no room") }), "REBOOT n1", `not spread again (no room)`},
		"endless rebalance":       {reboot, 1, always(func(o *Observation) { o.Rebalanced = false }), "REBOOT n1", `run "skein rebalance"`},
		"abort during a drain": {reboot, 3, func(w *world) {
			w.until(func() bool { return w.hosts[2].drain != "" })
			Abort(w.op)
		}, "REBOOT n2", "Aborted"},
		"window closes": {reboot, 3, func(w *world) {
			w.hosts[0].required = true
			w.hosts[2].required = true
			w.op = windowReboot("id", w.now.Add(10*time.Second), w.observe())
		}, "REBOOT n3", "others were skipped"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, tt.size)
			w.start(tt.typ)
			if tt.run != nil {
				tt.run(w)
			}
			w.finish()
			actions := strings.Join(w.log, ", ")
			outcome := string(w.op.Status.Phase) + ": " + w.op.Status.Message
			if actions != tt.actions || !strings.Contains(outcome, tt.outcome) {
				t.Errorf("got %q after %q, want %q after %q", outcome, actions, tt.outcome, tt.actions)
			}
			for _, n := range w.op.Status.Nodes {
				if n.State != cluster.NodeInstructed && n.State != cluster.NodeSkipped && w.host(n.Name).drain != "" {
					t.Errorf("%s is still drained", n.Name)
				}
			}
		})
	}
}

func TestNodesStageInTurn(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	w.stageSteps = int(DefaultTimeout.Seconds()) * 2 / 3 // the timeout applies to each node
	w.start(upgrade)

	var order []string
	w.until(func() bool {
		var staging []string
		for _, h := range w.hosts {
			if h.staging > 0 {
				staging = append(staging, h.name)
			}
		}
		if len(staging) > 1 {
			t.Fatalf("%v stage their packages at the same time", staging)
		}

		order = slices.Compact(append(order, staging...))
		return w.op.Status.Phase != cluster.PhaseStaging
	})

	if want := []string{"n2", "n3", "n1"}; !slices.Equal(order, want) || w.op.Status.Phase != cluster.PhaseRunning {
		t.Errorf("staged on %v with the result %+v, want %v and a running upgrade", order, w.op.Status, want)
	}
}

// TestNeverTwoNodesDown loses leaders, commits, commands and nodes at every step, and lets the user
// abort and start operations. The world fails the test if two nodes are taken down together.
func TestNeverTwoNodesDown(t *testing.T) {
	t.Parallel()
	for seed := range uint64(400) {
		random := rand.New(rand.NewPCG(seed, 0))
		chance := func(n int) bool { return random.IntN(n) == 0 }
		w := newWorld(t, 1+random.IntN(5))
		w.downSteps = random.IntN(60)
		var late []func()
		w.send = func(h *host, c *skeinv1.HostCommand) {
			late = append(late, func() { w.deliver(h, c) })
			if !chance(3) {
				w.deliver(h, c)
			}
		}
		for range 600 {
			if !w.op.Active() && !w.op.Reversible() {
				w.start([]string{upgrade, reboot}[random.IntN(2)])
				w.op.Spec.Timeout.Duration = time.Duration(2+random.IntN(100)) * time.Second
				w.op.Spec.Settle.Duration = 10 * time.Second
			}
			w.actionSteps = 1 + random.IntN(60) // may outlast the operation
			w.tick()
			o := w.observe()
			if len(late) > 0 && chance(2) { // between the observation and the commit
				late[len(late)-1-random.IntN(min(len(late), 3))]()
			}
			d := Step(w.op, w.timers, o)
			h := w.hosts[random.IntN(len(w.hosts))]
			switch random.IntN(60) {
			case 0: // the commit conflicts
				Abort(w.op)
			case 1: // the leader is lost before its commit
				w.leader = h
				w.timers = Timers{}
			case 2: // the leader is lost after its commit
				w.commit(&d)
				w.leader = h
				w.timers = Timers{}
			default:
				w.commit(&d)
				w.act(&d)
			}
			for _, h := range w.hosts {
				if chance(20) {
					h.drain = "" // the request expires, or a user cancels it
				}

				h.unreachable = h.unreachable && !chance(5) || chance(150)
				if chance(100) {
					h.ticket = "" // its agent restarts
					h.broken = chance(4)
				}
			}
		}
		w.send = w.deliver
		for _, h := range w.hosts {
			h.unreachable = false
			h.broken = false
		}
		w.op.Spec.Timeout.Duration = DefaultTimeout
		w.finish()
		if w.op.Reversible() {
			Abort(w.op)
			w.finish()
		}
		for _, n := range w.op.Status.Nodes {
			if got := w.host(n.Name).version; w.op.Spec.Type == upgrade && w.op.Status.Phase == cluster.PhaseAborted && n.From != "" && got != n.From {
				t.Fatalf("seed %d: %s runs %s after the abort, want %s", seed, n.Name, got, n.From)
			}
		}
		if w.op.Reversible() {
			t.Fatalf("seed %d: the abort failed in a healthy cluster: %+v", seed, w.op.Status)
		}
	}
}

func TestWindowIsUsed(t *testing.T) {
	t.Parallel()
	opens := time.Date(2026, 3, 7, 3, 0, 0, 0, time.UTC)
	closes, earlier := opens.Add(time.Hour), opens.Add(-24*time.Hour)
	for name, tt := range map[string]struct {
		phase          cluster.OperationPhase
		created, until time.Time
		node           cluster.NodeState
		want           bool
	}{
		"running":                         {cluster.PhaseRunning, earlier, time.Time{}, cluster.NodePending, true},
		"done in this window":             {cluster.PhaseDone, opens, closes, cluster.NodeDone, true},
		"done by the user":                {cluster.PhaseDone, opens, time.Time{}, cluster.NodeDone, false},
		"just aborted":                    {cluster.PhaseAborted, opens, time.Time{}, cluster.NodePending, true},
		"dismissed earlier":               {cluster.PhaseAborted, earlier, earlier, cluster.NodeInstructed, false},
		"a node did not return":           {cluster.PhaseStopped, earlier, earlier, cluster.NodeInstructed, true},
		"an earlier window was blocked":   {cluster.PhaseStopped, earlier, earlier, cluster.NodePending, false},
		"the user's operation is stopped": {cluster.PhaseStopped, earlier, time.Time{}, cluster.NodePending, true},
	} {
		op := &cluster.Operation{Status: cluster.OperationStatus{Phase: tt.phase, Nodes: []cluster.NodeProgress{{State: tt.node}}}}
		op.CreationTimestamp = metav1.NewTime(tt.created)
		op.Spec.Type = cluster.OperationReboot
		op.Spec.Until = metav1.NewTime(tt.until)
		if got := windowIsUsed(op, opens, closes); got != tt.want {
			t.Errorf("%s: windowIsUsed = %t", name, got)
		}

		op.Spec.Type = upgrade
		if tt.phase == cluster.PhaseAborted && windowIsUsed(op, opens, closes) {
			t.Errorf("%s: an aborted upgrade blocks the window", name)
		}
	}
}

// Leaders of two builds take turns with an Operation, so what release 0.4.0 stores must survive a
// later build unchanged. Never edit this document.
func TestOperationKeepsItsEncoding(t *testing.T) {
	t.Parallel()
	const stored = `{"metadata": {"name": "current"},
	"spec": {"id": "a", "type": "Upgrade", "packages": [{"name": "p", "sha256": "abc", "size": 1}], "timeout": "15m0s", "settle": "2m0s", "until": "2026-03-07T05:00:00Z", "abort": true},
	"status": {"phase": "Aborting", "message": "m", "version": "v1.1.0", "degraded": {"web": 0}, "cleaned": true, "nodes": [
		{"name": "n1", "state": "Reverting", "package": "abc", "from": "v1.0.0", "changed": true, "ticket": "t", "bootID": "b", "attempts": 1}]}}`
	var op cluster.Operation
	var want, got any
	json.Unmarshal([]byte(stored), &op)
	json.Unmarshal([]byte(stored), &want)
	encoded, _ := json.Marshal(&op)
	json.Unmarshal(encoded, &got)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if next := Step(&op, Timers{}, newWorld(t, 1).observe()).Operation; next.Status.Nodes[0].State != cluster.NodeReverted {
		t.Errorf("the next step leads to %+v", next.Status)
	}
}
