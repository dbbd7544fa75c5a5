package diagnose

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// replicaProblems describes the claims that have no recent replica. others is the number of nodes
// that could hold a replica, which is all but one. Claims on lost nodes are reported by lostVolumes
// instead.
func (dg *Diagnoser) replicaProblems(others int) (string, error) {
	var all []*storage.ReplicaStatus
	assignments := map[string]*storage.VolumeAssignment{} // by node
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPersistentVolumeClaim, "", "") {
		claim, err := object.Shared[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return "", err
		}
		volume := dg.SharedVolumeOf(claim.Namespace, claim.Name)
		if volume == nil || storage.OwnershipOf(volume).New {
			continue // nothing to replicate yet
		}
		if node, ok := dg.SharedNode(storage.VolumeNode(volume)); !ok || core.NodeStatus(node) != "Ready" {
			continue
		}
		recorded, err := object.SharedVolumeState(dg.Cfg.Consensus.Store(), volume)
		if err != nil {
			return "", err
		}
		if copyState := storage.ReplicaStatusOf(claim, volume, recorded); copyState != nil && !recorded.Missing() {
			// The assignment has the interval of the volume's consistency group.
			node := storage.VolumeNode(volume)
			if assignments[node] == nil {
				if assignments[node], err = object.VolumeAssignmentOf(dg.Cfg.Consensus.Store(), node); err != nil {
					return "", err
				}
			}
			if assigned, ok := assignments[node].Volumes[volume.Spec.CSI.VolumeHandle]; ok {
				copyState.Interval = assigned.Interval
			}
			all = append(all, copyState)
		}
	}
	return storage.ReplicaProblems(all, others, dg.Cfg.Now()), nil
}

// replicaLines describes the replicas of a PersistentVolume, or of a claim's volume.
func (dg *Diagnoser) replicaLines(row *state.Row) []string {
	volume := &corev1.PersistentVolume{}
	obj, err := object.SharedAny(row)
	if err != nil {
		return nil // Describe reports the error
	}
	switch o := obj.(type) {
	case *corev1.PersistentVolume:
		volume = o
	case *corev1.PersistentVolumeClaim:
		volume = dg.SharedVolumeOf(o.Namespace, o.Name)
		if volume == nil {
			return nil
		}
	}
	if m := dg.MirrorOf(volume); m != nil {
		return mirrorLines(m)
	}
	recorded, err := object.SharedVolumeState(dg.Cfg.Consensus.Store(), volume)
	if err != nil {
		return []string{err.Error()}
	}
	return storage.ReplicaLines(recorded.Replicas, dg.Cfg.Now())
}
