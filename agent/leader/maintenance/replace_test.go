package maintenance

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/cluster"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestReplacement(t *testing.T) {
	t.Parallel()
	users := func(ready bool) func(*world) {
		return onNode("n2", func(n *Node) { n.MirrorUsers = map[string]bool{"shop/db": ready} })
	}
	afterFirst := func(change func(*world)) func(*world) {
		return func(w *world) {
			afterActions(w, 1)
			change(w)
		}
	}
	duringFirst := func(change func(*world)) func(*world) {
		return func(w *world) {
			w.until(func() bool { return len(w.log) == 1 })
			change(w)
		}
	}
	outOfSync := always(func(o *Observation) { o.Volumes = "data is not in sync" })

	for name, tt := range map[string]struct {
		size    int
		run     func(*world) // after the start
		nodes   string       // that began to replace their process
		outcome string
	}{
		"three nodes":      {3, func(*world) {}, "n2 n3 n1", "Done"},
		"one node":         {1, func(*world) {}, "n1", "Done"},
		"process has left": {3, func(w *world) { w.host("n3").oldProcess = "" }, "n2 n1", "Done"},
		"new leader": {3, duringFirst(func(w *world) {
			w.leader = w.host("n2")
			w.timers = Timers{}
		}), "n2 n3 n1", "Done"},
		"agent restarts": {3, duringFirst(func(w *world) { w.host("n2").action = nil }), "n2 n2 n3 n1", "Done"},
		"commands are lost": {
			3, func(w *world) { w.send = func(*host, *skeinv1.HostCommand) {} }, "", "Stopped: node n2 did not act on 10 commands",
		},
		"node fails": {3, func(w *world) { w.host("n2").broken = true }, "n2", "Stopped: node n2: the agent exited"},
		"abort":      {3, duringFirst(func(w *world) { Abort(w.op) }), "n2", "Aborted: no further mirror process"},

		"another node is down":   {3, func(w *world) { w.host("n3").unreachable = true }, "", "15m: node n3 is not responding"},
		"out of sync before":     {3, outOfSync, "", "15m: data is not in sync"},
		"out of sync afterwards": {3, afterFirst(outOfSync), "n2", "15m: data is not in sync"},
		"budget":                 {3, onNode("n3", func(n *Node) { n.Budget = "a budget forbids it" }), "n2", "15m: a budget forbids it"},
		"process is unknown": {3, onNode("n2", func(n *Node) {
			n.Report.OldMirrorProcess = ""
			n.Report.MirrorProcessUnknown = true
		}), "", "15m: node n2 is connecting to its mirror process"},
		"Pod does not recover": {3, func(w *world) {
			users(true)(w)
			afterFirst(users(false))(w)
		}, "n2", "15m: pod shop/db is not ready"},
		"Pod was never ready": {3, users(false), "n2 n3 n1", "Done"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, tt.size)
			w.downSteps = 0
			for _, h := range w.hosts {
				h.oldProcess = oldVersion
			}
			w.send = func(h *host, c *skeinv1.HostCommand) {
				if c.GetTimeoutSeconds() != int64(DefaultTimeout.Seconds()) {
					t.Errorf("the command %v lacks the operation's timeout", c)
				}
				w.deliver(h, c)
			}

			w.start(cluster.OperationReplacement)
			tt.run(w)
			w.until(func() bool {
				for _, h := range w.hosts {
					if h.drain != "" {
						t.Fatalf("%s is drained", h.name)
					}
				}
				return !w.op.Active()
			})

			nodes := strings.ReplaceAll(strings.Join(w.log, " "), "REPLACE_MIRROR_PROCESS ", "")
			outcome := string(w.op.Status.Phase) + ": " + w.op.Status.Message
			if nodes != tt.nodes || !strings.Contains(outcome, tt.outcome) {
				t.Errorf("got %q and %q, want %q and %q", nodes, outcome, tt.nodes, tt.outcome)
			}
		})
	}
}
