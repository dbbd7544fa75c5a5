package diagnose

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// describeUnconfirmed explains what a mirrored volume waits for after a recovery of the cluster, and
// how to continue it.
func (dg *Diagnoser) describeUnconfirmed(v *corev1.PersistentVolume, wait *storage.UnconfirmedMirror) string {
	nodes := strings.Join(wait.Nodes, " and ")
	text := "persistentvolumeclaim " + v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name +
		" is waiting for node " + nodes + ", which may have newer data than the recovered cluster"
	if wait.Pending() {
		return text + ": the leader is collecting the nodes' reports"
	}

	startable := true // starting the nodes would end the wait
	for _, node := range wait.Nodes {
		status := backend.UnreadyStatus(dg.Cfg.Consensus.Store(), node)
		startable = startable && status != "" && status != backend.NodeRemoved
	}
	text += ": "
	if startable {
		text += "bring back node " + nodes + " to lose nothing, or "
	}

	if wait.To == "" {
		return text + `run "` + failoverCommand(v) + `" to see the options; a failover is not possible now, because ` + wait.Problem
	}
	return text + `run "` + storage.ForceFailoverCommand(v) + `" to continue with the copy on ` + wait.To +
		" and lose any writes that it lacks"
}

// unconfirmedProblem returns the problem of a volume that waits after a recovery of the cluster.
func (dg *Diagnoser) unconfirmedProblem(v *corev1.PersistentVolume, wait *storage.UnconfirmedMirror) Problem {
	problem := objectProblem(backend.ClaimOf(v), "data", dg.describeUnconfirmed(v, wait))
	for _, node := range wait.Nodes {
		problem.causes = append(problem.causes, nodeDownID(node))
	}

	problem.Transient = wait.Pending()
	if !wait.Pending() {
		problem.Remedy = failoverCommand(v)
		problem.waitsForUser = true
	}
	return problem
}

// addUnconfirmed adds the problems of the claims whose volumes wait after a recovery of the cluster.
func (dg *Diagnoser) addUnconfirmed(o *Overview, claims []*state.Row) {
	for _, row := range claims {
		v := dg.SharedVolumeOf(row.Key.Namespace, row.Key.Name)
		if v == nil || v.Spec.ClaimRef == nil {
			continue
		}
		if wait := dg.VolumeState(v).Unconfirmed; wait != nil {
			o.add(dg.unconfirmedProblem(v, wait))
		}
	}
}
