// Package moves moves a consistency group to another node without losing a write, on a user's request
// or for a drain.
package moves

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// A Mover starts and advances moves in one pass.
type Mover struct {
	View *view.View
	Txn  *txn.Txn

	Pods    Pods
	Targets Targets
	Planner Planner
	Records Records
}

// Pods stops Pods; see package pods.
type Pods interface {
	BudgetProblem(namespace string, pods []*cache.Pod) string
	StopForMove(g *model.Group) error
}

// Targets rates the nodes that could take a group; see package targets.
type Targets interface {
	MoveRefusal(g *model.Group, node string) string
	MoveTarget(g *model.Group) (best, refusal string)
}

// Planner applies the rules for failovers; see package failoverplan.
type Planner interface {
	CheckPrimary(v *model.Volume) (problem string)
}

// Records reads and changes mirror records; see package mirrors.
type Records interface {
	SetPrimary(v *model.Volume, record mirrorstate.Record)
}

// Request starts the move that a user has requested, unless it is in progress already.
func (m *Mover) Request(v *model.Volume, g *model.Group, to string) (target string, err error) {
	if err := m.CheckMovable(v, g, to); err != nil {
		return "", err
	}

	if v.HasMoveTarget() && (to == "" || to == v.Move.To) {
		return v.Move.To, nil
	}
	if v.MoveIsStopping() {
		return "", refuse.Errorf("wait for that move to finish",
			"the data of %s is already being moved to %s", v.ClaimName(), v.Move.To)
	}
	if !m.View.IsReady(v.Owner()) {
		return "", refuse.Errorf(refuse.FailoverHint(v),
			"node %s has the data of %s but is not ready", v.Owner(), v.ClaimName())
	}

	target, err = m.resolveTarget(v, g, to)
	if err != nil {
		return "", err
	}
	m.Start(g, storage.VolumeMove{To: target})
	return target, nil
}

// CheckMovable makes the checks that apply even if the requested move is in progress already.
func (m *Mover) CheckMovable(v *model.Volume, g *model.Group, to string) error {
	if missing := g.Missing(); missing != nil {
		return refuse.Errorf(refuse.FailoverHint(missing),
			"node %s no longer has the data for %s", v.Owner(), missing.ClaimName())
	}
	if converting := g.Converting(); converting != nil {
		return refuse.Errorf("wait for the conversion to finish",
			"the volume of %s is being converted", converting.ClaimName())
	}
	if reverting := g.Reverting(); reverting != nil {
		return refuse.Errorf("wait for the revert to finish", "%s is being reverted", reverting.ClaimName())
	}
	if to == v.Owner() {
		return refuse.Errorf("", "the data of %s is already on %s", v.ClaimName(), to)
	}
	if disk := m.View.StuckDisk(v); disk != "" && m.View.IsReady(v.Owner()) {
		return refuse.Errorf(storage.StuckDiskAdvice(v.PV, v.State, disk),
			"the disk of node %s %s, so the data of %s cannot be moved", v.Owner(), disk, v.ClaimName())
	}
	return nil
}

// resolveTarget checks the node that a user has named for a move, or chooses one if to is empty.
func (m *Mover) resolveTarget(v *model.Volume, g *model.Group, to string) (string, error) {
	if to == "" {
		target, refusal := m.Targets.MoveTarget(g)
		if target == "" {
			return "", refuse.Errorf("", "no other node can take both %s and its Pods: %s", v.ClaimName(), refusal)
		}
		return target, nil
	}

	if !m.View.InCluster(to) {
		return "", refuse.Errorf(`list the nodes with "skein node ls"`, "node %s not found", to)
	}
	if !m.View.IsReady(to) {
		return "", refuse.Errorf("", "node %s is not ready", to)
	}
	if refusal := m.Targets.MoveRefusal(g, to); refusal != "" {
		return "", refuse.Errorf("", "node %s cannot run the Pods that use %s: %s", to, v.ClaimName(), refusal)
	}
	return to, nil
}

// advanceLive advances the move of a volume and its group. It starts a move if the owner is being drained
// together with its volumes.
func (m *Mover) advanceLive(v *model.Volume) error {
	if v.Claim == nil || core.IsEphemeralClaim(v.Claim) {
		v.Move = nil // deleted and ephemeral data stays where it is
		return nil
	}
	draining := m.View.NodeIs(v.Owner(), model.DrainsVolumes) || m.leavesWithMirrors(v)
	if v.Move == nil && !draining {
		return nil
	}

	g := m.movingWith(v)
	if slices.ContainsFunc(g.Volumes, (*model.Volume).RevertBlocksMove) {
		return nil
	}
	if v.Move != nil && !allAtStage(g, v.Move) {
		// A Pod has started using another volume together with v. That volume's data has not been
		// sent and its Pods have not been stopped, so the move starts again for the whole group.
		restarted := storage.VolumeMove{To: v.Move.To, Drain: v.Move.Drain, Problem: v.Move.Problem}
		m.cancelMove(g, "")
		m.Start(g, restarted)
	}
	if g.Volumes[0] != v || g.Converting() != nil {
		return nil // the first volume handles the whole group
	}
	if missing := g.Missing(); missing != nil {
		m.cancelMove(g, "node "+v.Owner()+" no longer has the data for "+missing.ClaimName())
		return nil
	}

	if v.HasMoveTarget() {
		requested := !v.Move.Drain || draining
		return m.advanceMove(g, requested)
	}
	if draining && m.View.IsReady(v.Owner()) { // a node that is down cannot send
		m.startDrainMove(g)
	} else {
		m.cancelMove(g, "")
	}
	return nil
}

func allAtStage(g *model.Group, move *storage.VolumeMove) bool {
	for _, v := range g.Volumes {
		if !model.SameStage(v.Move, move) {
			return false
		}
	}
	return true
}

// advanceMove takes the next step of a move that has a target.
func (m *Mover) advanceMove(g *model.Group, requested bool) error {
	progress := m.moveState(g, requested)
	action, why := progress.next(m.View.Now)

	switch action {
	case actionWait:
		problem := ""
		if progress.stuckDisk != "" {
			problem = "the disk of node " + g.Owner() + " " + progress.stuckDisk
		}
		setMoveProblem(g, problem)
		m.Txn.RequeueAfter(model.TransferFailureTimeout)
	case actionStop:
		return m.Pods.StopForMove(g)
	case actionFinish:
		m.finishMove(g)
	case actionAbort:
		m.cancelMove(g, why)
	}
	return nil
}

func setMoveProblem(g *model.Group, problem string) {
	for _, v := range g.Volumes {
		if v.Move.Problem == problem {
			continue
		}
		v.Move = &storage.VolumeMove{
			To:       v.Move.To,
			Since:    v.Move.Since,
			Drain:    v.Move.Drain,
			Stopping: v.Move.Stopping,
			Problem:  problem,
		}
	}
}

// startDrainMove starts moving a group off its owner, and returns the target node. If no node can
// take the group, it records why, schedules a retry and returns "".
func (m *Mover) startDrainMove(g *model.Group) string {
	target, refusal := m.Targets.MoveTarget(g)
	m.Start(g, storage.VolumeMove{To: target, Drain: true, Problem: refusal})
	if target == "" {
		m.Txn.RequeueAfter(model.PlacementRetryInterval)
	}
	return target
}

// Start starts moving the volumes of a group, except those that have such a move already.
func (m *Mover) Start(g *model.Group, move storage.VolumeMove) {
	move.Since = m.View.Now.UTC().Truncate(time.Millisecond)
	for _, v := range g.Volumes {
		if v.Move != nil && v.Move.To == move.To && v.Move.Problem == move.Problem {
			continue
		}

		if n := m.View.Nodes[move.To]; n != nil && v.Ownership.Mirrored {
			n.ReserveCopy(v)
		}
		volumeMove := move // later steps modify each volume's move separately
		v.Move = &volumeMove
		if move.To != "" {
			m.Txn.Event(v, corev1.EventTypeNormal, "VolumeMoves", "moving the data from "+v.Owner()+
				" to "+move.To+"; the Pods keep running until the final transfer")
		} else {
			m.Txn.Event(v, corev1.EventTypeWarning, "VolumeStays",
				"no other node can take both the volume and its Pods: "+move.Problem)
		}
	}
}

// cancelMove cancels a group's move. The group's Pods restart on the current owner. No event is
// recorded if why is empty.
func (m *Mover) cancelMove(g *model.Group, why string) {
	for _, v := range g.Volumes {
		if v.Move != nil && why != "" {
			m.Txn.Event(v, corev1.EventTypeWarning, "VolumeStays",
				"canceled the move from "+v.Owner()+" to "+v.Move.To+": "+why)
		}
		v.Move = nil
	}
}

// finishMove makes the target node the owner of a group. The target must already have all data.
func (m *Mover) finishMove(g *model.Group) {
	for _, v := range g.Volumes {
		from := v.Owner()
		to := v.Move.To
		if v.Ownership.Mirrored {
			m.handOverMirror(v, to)
		} else {
			m.handOverDirectory(v, to)
		}
		m.Txn.Event(v, corev1.EventTypeNormal, "VolumeMoved",
			fmt.Sprintf("moved the data to %s from %s", to, from))
	}
}

func (m *Mover) handOverMirror(v *model.Volume, to string) {
	mirror := v.State.Mirror
	if record, ok := mirror.HandOver(mirror.On(to).Image); ok {
		m.Records.SetPrimary(v, record)
	}
}

// handOverDirectory completes the move of a directory. The old owner's data equals the final
// transfer, so it becomes a replica.
func (m *Mover) handOverDirectory(v *model.Volume, to string) {
	from := v.Owner()
	final, _ := m.View.Reports.Replica(v.ID(), to)

	v.SetOwner(to)
	if final.At.IsZero() {
		return
	}
	v.Replicas = append(v.Replicas, storage.VolumeReplica{
		Node:  from,
		At:    final.At.UTC().Truncate(time.Millisecond),
		Bytes: final.Bytes,
		Files: final.Files,
	})
}

// movingWith returns the members of v's move group that take the next step of a move together with
// v. A volume becomes unused when a move stops its Pods. That must neither add other unused volumes
// to the move nor make the move wait for them.
func (m *Mover) movingWith(v *model.Volume) *model.Group {
	return m.View.MoveGroup(v).Filter(func(other *model.Volume) bool {
		if core.IsEphemeralClaim(other.Claim) {
			return false // ephemeral data stays
		}
		if v.Move != nil && other.Move.Converts() {
			return false // a volume that joins later is left to its conversion
		}
		return other.Group == v.Group || model.SameStage(other.Move, v.Move)
	})
}
