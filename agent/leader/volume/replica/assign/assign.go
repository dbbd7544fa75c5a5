// Package assign derives each node's VolumeAssignment from the volumes.
package assign

import (
	"maps"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A Builder writes the assignments at the end of a pass.
type Builder struct {
	View *view.View
	Txn  *txn.Txn

	// AnyMirrored receives whether any node has a copy of a mirrored volume.
	AnyMirrored *atomic.Bool
}

// An assignmentTable holds the entries of the nodes' VolumeAssignments, by node and volume ID.
type assignmentTable[Entry any] map[string]map[string]Entry

func (t assignmentTable[Entry]) set(node, id string, entry Entry) {
	if t[node] == nil {
		t[node] = map[string]Entry{}
	}
	t[node][id] = entry
}

// Write updates the VolumeAssignment of each node. As long as any volume exists, every node gets
// an assignment, even an empty one, because a node removes unlisted replicas only if it has an
// assignment.
func (b *Builder) Write() error {
	directories, err := b.assignDirectories()
	if err != nil {
		return err
	}
	mirrors, err := b.assignMirrors()
	if err != nil {
		return err
	}

	anyVolumes := len(b.View.Volumes) > 0
	for _, name := range b.View.NodeNames() {
		if !anyVolumes && !b.hasAssignment(name) {
			continue
		}

		update := func(assignment *storage.VolumeAssignment) {
			assignment.Mirrors = mirrors[name]
			if anyVolumes || assignment.Volumes != nil {
				assignment.Volumes = map[string]storage.NodeVolume{}
				maps.Copy(assignment.Volumes, directories[name])
			}
		}
		if err := b.Txn.UpdateAssignment(name, update); err != nil {
			return err
		}
	}
	return nil
}

func (b *Builder) hasAssignment(node string) bool {
	_, exists := b.View.Store.Get(state.Key{Kind: object.KindVolumeAssignment, Name: node})
	return exists
}

// assignDirectories returns the entries for directories and their replicas.
func (b *Builder) assignDirectories() (assignmentTable[storage.NodeVolume], error) {
	table := assignmentTable[storage.NodeVolume]{}
	for _, v := range b.View.Volumes {
		if v.Ownership.Mirrored {
			continue
		}

		for _, replica := range v.Replicas {
			table.set(replica.Node, v.ID(), replicaEntry(v))
		}
		if b.stranded(v) {
			keepQuarantined(table, v)
		}
		table.set(v.Owner(), v.ID(), ownerEntry(v))
	}

	err := b.forEachDeleted(func(pv *corev1.PersistentVolume, volumeState *storage.VolumeState) {
		removal := storage.NodeVolume{Generation: storage.OwnershipOf(pv).Generation, Remove: true}
		for _, replica := range volumeState.Replicas {
			table.set(replica.Node, pv.Spec.CSI.VolumeHandle, removal)
		}
	})
	return table, err
}

// commonEntry returns the part of a directory's entry that is the same on all nodes.
func commonEntry(v *model.Volume) storage.NodeVolume {
	return storage.NodeVolume{
		Claim:      v.ClaimName(),
		Generation: v.Ownership.Generation,
		Size:       v.PV.Spec.Capacity.Storage().Value(),
	}
}

func replicaEntry(v *model.Volume) storage.NodeVolume {
	entry := commonEntry(v)
	entry.Owner = v.Owner()
	return entry
}

func ownerEntry(v *model.Volume) storage.NodeVolume {
	entry := commonEntry(v)
	entry.Interval = syncInterval(v.Group)
	entry.Quarantined = v.Ownership.Quarantined

	for _, replica := range v.Replicas {
		if shouldSend(v, replica) {
			entry.Replicas = append(entry.Replicas, replica.Node)
		}
		if replica.Lost {
			entry.Lost = append(entry.Lost, replica.Node)
		}
	}

	if len(v.State.Group) > 0 {
		entry.Group = v.State.Group[0]
		entry.New = v.Ownership.New
	}
	if v.HasMoveTarget() && !v.Move.Converts() {
		entry.Move = v.Move
	}
	return entry
}

// keepQuarantined requests that a volume's earlier owners keep their quarantined data.
func keepQuarantined(table assignmentTable[storage.NodeVolume], v *model.Volume) {
	entry := replicaEntry(v)
	for _, data := range v.State.Quarantined {
		if data.Node == v.Owner() {
			continue
		}

		if existing, ok := table[data.Node][v.ID()]; ok {
			entry = existing
		}
		entry.KeepQuarantined = true
		table.set(data.Node, v.ID(), entry)
	}
}

// assignMirrors returns the entries for the copies of mirrored volumes.
func (b *Builder) assignMirrors() (assignmentTable[storage.NodeMirror], error) {
	table := assignmentTable[storage.NodeMirror]{}
	setOnMembers := func(pv *corev1.PersistentVolume, entry storage.NodeMirror) {
		entry.Claim = model.ClaimNameOf(pv)
		for _, member := range entry.Record.Members {
			table.set(member.Node, pv.Spec.CSI.VolumeHandle, entry)
		}
	}

	imagesOf := map[*model.Group]map[string]string{}
	for _, v := range b.View.Volumes {
		if v.State.Mirror == nil {
			continue
		}

		images, known := imagesOf[v.Group]
		if !known {
			var err error
			images, err = b.runningImages(v.Group)
			if err != nil {
				return nil, err
			}
			imagesOf[v.Group] = images
		}
		mirror := v.State.Mirror
		entry := storage.NodeMirror{
			Record:          mirror.Record,
			Conversion:      nodeConversion(v),
			Images:          images,
			Unreserved:      mirror.Unreserved,
			ForcedEpoch:     mirror.ForcedEpoch,
			KeepOverwritten: true,
			SafeResync:      !mirror.UnsafeResync,
			Room:            b.roomPolicy(v),
			Cut:             v.NodeCut(),
			Revert:          nodeRevert(v),
		}
		if v.MoveIsStopping() && !v.Move.Converts() {
			entry.Release = v.Move.Since
		}
		if v.RevertBlocksMove() {
			entry.Release = mirror.Revert.Since
		}
		setOnMembers(v.PV, entry)
	}
	b.AnyMirrored.Store(len(table) > 0)

	err := b.forEachDeleted(func(pv *corev1.PersistentVolume, volumeState *storage.VolumeState) {
		if volumeState.Mirror != nil && pv.Spec.ClaimRef != nil {
			setOnMembers(pv, storage.NodeMirror{Record: volumeState.Mirror.Record, Remove: true})
		}
	})
	return table, err
}

// runningImages returns the images of a group's running Pods, as a map from reference to digest.
// The digest is empty if the Pod is not pinned to one.
func (b *Builder) runningImages(g *model.Group) (map[string]string, error) {
	var images map[string]string
	for _, cached := range g.Pods {
		row, exists := b.View.Store.Get(cached.Key)
		if !exists || cached.Deleting || cached.Phase != corev1.PodRunning {
			continue
		}
		pod, err := object.Shared[corev1.Pod](row)
		if err != nil {
			return nil, err
		}

		if images == nil {
			images = map[string]string{}
		}
		for _, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			digest := object.PinnedImage(pod, container.Name)
			reference := object.ResolveImage(b.View.Store, pod.Namespace, container.Image, digest)
			images[reference] = digest
		}
	}
	return images, nil
}

// forEachDeleted calls visit for each managed volume whose data is being deleted.
func (b *Builder) forEachDeleted(visit func(*corev1.PersistentVolume, *storage.VolumeState)) error {
	for _, row := range b.View.Store.List(object.KindPersistentVolume, "", "") {
		pv, err := object.Shared[corev1.PersistentVolume](row)
		if err != nil {
			return err
		}
		if pv.DeletionTimestamp == nil || !storage.IsManaged(pv) {
			continue
		}

		volumeState, err := object.VolumeStateOf(b.View.Store, pv)
		if err != nil {
			return err
		}
		visit(pv, volumeState)
	}
	return nil
}

// nodeConversion returns the instructions for the owner of a volume, or the zero value.
func nodeConversion(v *model.Volume) storage.NodeConversion {
	if !v.Move.Converts() {
		return storage.NodeConversion{}
	}
	return storage.NodeConversion{
		To:          v.Move.Convert,
		Since:       v.Move.Since,
		Stopping:    v.Move.Stopping,
		Restored:    v.State.AwaitsMirror,
		Generation:  v.Ownership.Generation,
		Quarantined: v.Ownership.Quarantined,
	}
}

// shouldSend reports whether the volume's owner should update a replica.
func shouldSend(v *model.Volume, replica storage.VolumeReplica) bool {
	if v.Claim != nil {
		// The mirror of restored data replaces the replica before any Pod can write. A move to another
		// node postpones the conversion, and needs the replica.
		return !v.Move.Converts() || !v.BecomesMirrored()
	}

	pending := !model.IsComplete(replica) && !v.Ownership.New
	isMoveTarget := v.Move != nil && v.Move.To == replica.Node
	return pending || isMoveTarget
}

// stranded reports whether a volume's owner has been down for a long time or has lost the data, so
// that quarantined data may be the only copy.
func (b *Builder) stranded(v *model.Volume) bool {
	owner := b.View.Nodes[v.Owner()]
	return owner == nil || owner.Lost >= model.ReplaceReplicaAfter || v.State.Missing()
}

// syncInterval returns the shortest interval among the group's replicated claims, or 0 if that is
// the default.
func syncInterval(g *model.Group) time.Duration {
	var shortest time.Duration
	anyDefault := false
	for _, v := range g.Volumes {
		if v.Claim == nil || v.Ownership.Mirrored || storage.DesiredReplicas(v.Claim) == 0 {
			continue
		}

		interval := storage.SyncInterval(v.Claim)
		switch {
		case interval == 0:
			anyDefault = true
		case shortest == 0 || interval < shortest:
			shortest = interval
		}
	}

	if anyDefault && shortest > storage.DefaultSyncInterval {
		return 0
	}
	return shortest
}

// nodeRevert returns the request for a volume's primary, or the zero value.
func nodeRevert(v *model.Volume) storage.NodeRevert {
	revert := v.State.Mirror.Revert
	switch {
	case revert != nil && revert.Phase == storage.RevertChecking:
		return storage.NodeRevert{Attempt: revert.Attempt, Target: revert.Target, Check: true}
	case revert == nil || revert.Phase != storage.RevertWriting:
		return storage.NodeRevert{}
	case revert.Undoing != "":
		return storage.NodeRevert{Attempt: revert.Attempt, Target: revert.Fallback, Fallback: revert.Fallback}
	}
	return storage.NodeRevert{Attempt: revert.Attempt, Target: revert.Target, Fallback: revert.Fallback}
}
