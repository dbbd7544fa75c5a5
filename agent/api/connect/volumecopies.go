package connect

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// nodeData classifies the volumes whose data is on a node.
type nodeData struct {
	onlyCopy   []*corev1.PersistentVolume       // no other node has the data
	replicated []*corev1.PersistentVolume       // owned by the node, with a replica elsewhere
	newest     map[string]storage.VolumeReplica // newest replica of each replicated volume, by name
	snapshots  loneSnapshots
}

// dataOnNode classifies the volumes that a node owns or has a replica of.
func (s *Server) dataOnNode(name string) (h nodeData, err error) {
	h.newest = map[string]storage.VolumeReplica{}
	available := func(node string) bool {
		n, ok := s.Node(node)
		return ok && node != name && core.NodeStatus(n) != "Lost"
	}
	for _, row := range s.Cfg.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return h, err
		}
		recorded, err := object.VolumeStateOf(s.Cfg.Consensus.Store(), v)
		if err != nil {
			return h, err
		}
		copies := recorded.Replicas
		if v.Spec.ClaimRef == nil || v.DeletionTimestamp != nil {
			continue
		}
		mirrored := storage.OwnershipOf(v).Mirrored
		if mirrored {
			copies = mirrorsInSync(recorded, s.Cfg.Now())
		}
		s.addLoneSnapshots(&h.snapshots, v, recorded.Mirror, name, available)

		owner := storage.VolumeNode(v)
		local := storage.ReplicaOn(copies, name)
		replicatedElsewhere := slices.ContainsFunc(copies, func(c storage.VolumeReplica) bool { return !c.At.IsZero() && available(c.Node) })
		if mirrored && local == nil && recorded.Mirror != nil { // a stale mirror can still be promoted by force
			local = &storage.VolumeReplica{Node: name, At: recorded.Mirror.StaleSince[name]}
		}
		switch {
		case mirrored && replicatedElsewhere: // it fails over by itself, and loses nothing
		case owner == name && replicatedElsewhere:
			h.replicated = append(h.replicated, v)
			h.newest[v.Name] = backend.NewestCopy(copies, nil)
		case owner == name, local != nil && !local.At.IsZero() && (!available(owner) || recorded.Missing()) && !replicatedElsewhere:
			h.onlyCopy = append(h.onlyCopy, v)
		}
	}
	return h, nil
}

// mirrorsInSync returns a volume's mirrors that are in sync, as replicas of the present moment.
func mirrorsInSync(s *storage.VolumeState, now time.Time) (out []storage.VolumeReplica) {
	if s.Mirror == nil {
		return nil
	}
	for _, m := range s.Mirror.Members {
		if m.InSync && m.Image != s.Mirror.Primary {
			out = append(out, storage.VolumeReplica{Node: m.Node, At: now})
		}
	}
	return out
}

// checkRemovable returns an error if removing the node would lose data. If the node is lost, it
// ignores the data of deleted claims, and volumes that have a replica elsewhere.
func (h nodeData) checkRemovable(node *corev1.Node) error {
	onlyCopy := slices.Clone(h.onlyCopy)
	if core.NodeStatus(node) == "Lost" {
		onlyCopy = slices.DeleteFunc(onlyCopy, claimDeleted)
	}
	if len(onlyCopy) > 0 {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, onlyCopyHint(onlyCopy, node),
			"node %s has the only copy of the data in %s; nothing was changed", node.Name, claimNames(onlyCopy))
	}
	if len(h.replicated) > 0 && core.NodeStatus(node) != "Lost" {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, `run "skein node drain `+node.Name+` --move-volumes" to move the data, or pass --volumes to discard it and keep only the older replicas`,
			"node %s has newer data for %s than any replica; nothing was changed", node.Name, claimNames(h.replicated))
	}
	return h.snapshots.checkRemovable(node.Name)
}

// onlyCopyHint explains how to save the volumes whose only copy is on node. There must be at least one.
func onlyCopyHint(volumes []*corev1.PersistentVolume, node *corev1.Node) string {
	const discard = "pass --volumes to discard the data permanently"
	if core.NodeStatus(node) == "Lost" {
		hint := "start the node again if you can, or " + discard
		if i := slices.IndexFunc(volumes, isMirrored); i >= 0 {
			hint += fmt.Sprintf(`; "skein volume failover %s" shows whether an older copy can be used`, claimArgs(volumes[i]))
		}
		return hint
	}

	orphan := orphanedReplica(volumes, node.Name)
	inUse := slices.DeleteFunc(slices.Clone(volumes), claimDeleted)
	switch {
	case orphan != nil && isMirrored(orphan): // the failover may need --force
		return fmt.Sprintf(`if node %s is powered off, "skein volume failover %s" shows how to continue with this copy, `+
			"which you can then move; otherwise, %s", storage.VolumeNode(orphan), claimArgs(orphan), discard)
	case orphan != nil:
		return fmt.Sprintf(`if node %s is powered off, fail over to this replica with "skein volume failover %s --node-is-off", `+
			"which loses any writes that the replica lacks, and then move the volume; otherwise, %s", storage.VolumeNode(orphan), claimArgs(orphan), discard)
	case len(inUse) == 0:
		return fmt.Sprintf(`recover what you need, for example with "skein volume undelete %s --volume %s", or %s`,
			claimArgs(volumes[0]), volumes[0].Name, discard)
	case slices.ContainsFunc(inUse, storage.IsManaged):
		return `run "skein node drain ` + node.Name + ` --move-volumes" to move the data, or ` + discard
	}
	return "copy the data elsewhere first, or discard it with --volumes"
}

func isMirrored(v *corev1.PersistentVolume) bool { return storage.OwnershipOf(v).Mirrored }

// claimArgs returns the arguments that select a volume's claim in a command.
func claimArgs(v *corev1.PersistentVolume) string {
	return v.Spec.ClaimRef.Name + " -n " + v.Spec.ClaimRef.Namespace
}

// orphanedReplica returns a volume whose owner is lost and whose only replica is on node, or nil.
// Such a replica cannot be moved.
func orphanedReplica(volumes []*corev1.PersistentVolume, node string) *corev1.PersistentVolume {
	for _, v := range volumes {
		if !claimDeleted(v) && storage.VolumeNode(v) != node {
			return v
		}
	}
	return nil
}

// claimDeleted reports whether a volume's claim was deleted, so that its data is kept only
// temporarily.
func claimDeleted(v *corev1.PersistentVolume) bool {
	_, released := storage.KeptUntil(v)
	return released && !storage.Retained(v)
}

// owned returns the volumes that are lost when node is removed.
func (h nodeData) owned(node string) []*corev1.PersistentVolume {
	return slices.DeleteFunc(slices.Clone(h.onlyCopy), func(v *corev1.PersistentVolume) bool { return storage.VolumeNode(v) != node })
}

// nextSteps explains how to fail over the volumes of a removed node. Claims that a Pod uses
// together are listed on one line.
func (s *Server) nextSteps(h nodeData, node *corev1.Node) (string, error) {
	var out strings.Builder
	listed := map[state.Key]bool{}
	for _, v := range h.replicated {
		claim := backend.ClaimOf(v)
		if _, released := storage.KeptUntil(v); released || listed[claim] {
			continue
		}
		// Read all Pods in the namespace, because the Pods of a lost node may have been replaced by
		// Pending Pods.
		pods, err := s.Pods(claim.Namespace, "", nil)
		if err != nil {
			return "", err
		}
		names := claim.Namespace + "/" + claim.Name
		listed[claim] = true
		for _, other := range h.replicated {
			if _, released := storage.KeptUntil(other); !released && !listed[backend.ClaimOf(other)] && backend.UsedTogether(pods, claim, backend.ClaimOf(other)) {
				listed[backend.ClaimOf(other)] = true
				names += ", " + claim.Namespace + "/" + backend.ClaimOf(other).Name
			}
		}
		if problem := s.VolumeState(v).FailoverProblem; problem != "" {
			fmt.Fprintf(&out, "\n%s cannot fail over yet: %s; %s", names, problem, storage.BlockedFailoverAdvice(v, problem))
			continue
		}
		fmt.Fprintf(&out, "\nfail over %s with \"skein volume failover %s -n %s --node-is-off\": %s",
			names, claim.Name, claim.Namespace, diagnose.DescribeReplica(h.newest[v.Name], node))
	}
	return out.String(), nil
}
