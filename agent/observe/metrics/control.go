package metrics

import (
	"time"
)

var (
	controlFamilies families

	raftTerm        = controlFamilies.gauge("skein_raft_term", "Current Raft term. Increases with each election.")
	raftIndex       = controlFamilies.gauge("skein_raft_applied_index", "Index of the last applied Raft log entry.")
	raftMember      = controlFamilies.gauge("skein_raft_member", "Raft members by role: leader, voter or learner. Always 1.", "node", "role")
	raftBehind      = controlFamilies.gauge("skein_raft_member_behind_entries", "Raft log entries that a member is missing, as of its last response to the leader.", "node")
	raftLastContact = controlFamilies.gauge("skein_raft_member_last_contact_seconds", "Time since a member last responded to the leader.", "node")
	gossipState     = controlFamilies.gauge("skein_gossip_member_state", "Gossip state of each node, as seen by the scraped node: 1 for the current state.", "node", "state")

	queueDepth     = controlFamilies.gauge("workqueue_depth", "Keys that are ready to be reconciled by a controller.", "name")
	queueWaiting   = controlFamilies.gauge("skein_workqueue_waiting", "Keys that a controller will reconcile later, after a backoff or at a scheduled time.", "name")
	reconciles     = controlFamilies.counter("skein_controller_reconciles_total", "Reconciled keys, by controller and result: success or error. Resets when the leader changes.", "controller", "result")
	reconcileTimes = controlFamilies.counter("skein_controller_reconcile_seconds_total", "Time that a controller has spent reconciling. Resets when the leader changes.", "controller")
)

// memberStates lists the gossip states.
var memberStates = []string{"alive", "suspect", "agent-gone", "dead", "left"}

// control reports on the control plane: Raft, gossip and the leader's controllers.
type control struct{ cfg Config }

func (c *control) collect(out *sink) {
	raft := c.cfg.Consensus
	out.emit(raftTerm, float64(raft.Term()))
	out.emit(raftIndex, float64(raft.Store().Index()))
	members, _, _ := raft.Members() // empty if the node is not in a cluster
	leader := raft.Leader()
	for _, m := range members {
		role := "learner"
		switch {
		case m.Name == leader:
			role = "leader"
		case m.Voter:
			role = "voter"
		}
		out.emit(raftMember, 1, m.Name, role)
		if p, known := raft.Progress(m.Name); known && m.Name != c.cfg.Name {
			out.emit(raftBehind, float64(p.Behind), m.Name)
			out.emit(raftLastContact, time.Since(p.LastContact).Seconds(), m.Name)
		}
	}
	for _, p := range c.cfg.Peers() {
		out.oneOf(gossipState, p.State, memberStates, p.Name)
	}
	for _, ctrl := range c.cfg.Controllers() {
		out.emit(queueDepth, float64(ctrl.Ready), ctrl.Name)
		out.emit(queueWaiting, float64(ctrl.Waiting), ctrl.Name)
		out.emit(reconciles, float64(ctrl.Reconciled-ctrl.Failed), ctrl.Name, "success")
		out.emit(reconciles, float64(ctrl.Failed), ctrl.Name, "error")
		out.emit(reconcileTimes, ctrl.Busy.Seconds(), ctrl.Name)
	}
}
