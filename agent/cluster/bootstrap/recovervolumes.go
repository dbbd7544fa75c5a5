package bootstrap

import (
	"fmt"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// printWaitingVolumes lists the volumes that wait for a lost node after a recovery, each with the
// command that continues it. lost names the nodes that store does not show as lost yet. The recovery
// is complete, so objects that cannot be read are skipped.
func printWaitingVolumes(w io.Writer, store *state.Store, lost []string) {
	isDown := func(name string) bool {
		row, exists := store.Get(state.Key{Kind: object.KindNode, Name: name})
		if !exists || slices.Contains(lost, name) {
			return true
		}
		node, err := object.Decode[corev1.Node](row)
		return err == nil && core.NodeLost(node)
	}

	var entries []string
	for _, row := range store.List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil || !hasLiveClaim(v) {
			continue
		}
		recorded, err := object.VolumeStateOf(store, v)
		if err != nil {
			continue
		}

		if nodes, command := volumeWait(v, recorded, isDown); len(nodes) > 0 {
			entries = append(entries, fmt.Sprintf("  %s/%s waits for %s\n    %s\n",
				v.Spec.ClaimRef.Namespace, v.Spec.ClaimRef.Name, strings.Join(nodes, " and "), command))
		}
	}
	if len(entries) == 0 {
		return
	}

	slices.Sort(entries)
	fmt.Fprint(w, "\nThese volumes wait for lost nodes, which may have newer data. If those nodes return, nothing is lost. "+
		"Otherwise, make sure that they are off, and run the command for each volume that \"skein status\" still lists:\n",
		strings.Join(entries, ""))
}

// hasLiveClaim reports whether v is a built-in volume on a node whose claim has not been deleted.
func hasLiveClaim(v *corev1.PersistentVolume) bool {
	if _, released := storage.KeptUntil(v); released || v.DeletionTimestamp != nil {
		return false
	}
	return storage.IsManaged(v) && v.Spec.ClaimRef != nil && storage.VolumeNode(v) != ""
}

// volumeWait returns the lost nodes that a volume waits for, and the command that continues it
// without them.
func volumeWait(
	v *corev1.PersistentVolume,
	recorded *storage.VolumeState,
	isDown func(node string) bool,
) (nodes []string, command string) {
	claim := v.Spec.ClaimRef
	command = fmt.Sprintf("skein volume restore %s FILE -n %s --replace --node-is-off", claim.Name, claim.Namespace)

	if storage.OwnershipOf(v).Mirrored && recorded.Mirror != nil {
		// Any copy in sync may have become the primary in a log entry that the recovery has lost.
		for _, member := range recorded.Mirror.Members {
			_, wasInSync := recorded.Mirror.StaleSince[member.Node]
			switch down := isDown(member.Node); {
			case down && member.InSync:
				nodes = append(nodes, member.Node)
			case !down && (member.InSync || wasInSync):
				command = storage.ForceFailoverCommand(v)
			}
		}
		return nodes, command
	}

	owner := storage.VolumeNode(v)
	if !isDown(owner) {
		return nil, ""
	}
	for _, replica := range recorded.Replicas {
		if !replica.At.IsZero() && !isDown(replica.Node) {
			command = fmt.Sprintf("skein volume failover %s -n %s --node-is-off", claim.Name, claim.Namespace)
		}
	}
	return []string{owner}, command
}
