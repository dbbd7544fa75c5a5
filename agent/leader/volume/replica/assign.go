package replica

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// An assignmentTable holds the entries of the nodes' VolumeAssignments, by node and volume ID.
type assignmentTable[Entry any] map[string]map[string]Entry

func (t assignmentTable[Entry]) set(node, id string, entry Entry) {
	if t[node] == nil {
		t[node] = map[string]Entry{}
	}
	t[node][id] = entry
}

// assign updates the VolumeAssignment of each node. As long as any volume exists, every node gets
// an assignment, even an empty one, because a node removes unlisted replicas only if it has an
// assignment.
func (p *pass) assign() error {
	directories, err := p.assignDirectories()
	if err != nil {
		return err
	}
	mirrors, err := p.assignMirrors()
	if err != nil {
		return err
	}

	anyVolumes := len(p.volumes) > 0
	for _, name := range p.nodeNames() {
		if !anyVolumes && !p.mayHaveAssignment(name) {
			continue
		}

		update := func(assignment *storage.VolumeAssignment) {
			assignment.Mirrors = mirrors[name]
			if anyVolumes || assignment.Volumes != nil {
				assignment.Volumes = map[string]storage.NodeVolume{}
				maps.Copy(assignment.Volumes, directories[name])
			}
		}
		ops, err := object.UpdateVolumeAssignment(p.term.Store, p.term.Format(), name, update)
		if err != nil {
			return err
		}
		p.ops = append(p.ops, ops...)
	}
	return nil
}

// mayHaveAssignment reports whether a node may have a VolumeAssignment. It avoids decoding every
// Node in a cluster that never had volumes.
func (p *pass) mayHaveAssignment(node string) bool {
	key := state.Key{Kind: object.KindVolumeAssignment, Name: node}
	if _, exists := p.term.Store.Get(key); exists {
		return true
	}

	row, exists := p.term.Store.Get(nodeKey(node))
	return exists && object.MayHave(row, object.HintNodeVolumes)
}

// assignDirectories returns the entries for directories and their replicas.
func (p *pass) assignDirectories() (assignmentTable[storage.NodeVolume], error) {
	table := assignmentTable[storage.NodeVolume]{}
	for _, v := range p.volumes {
		if v.ownership.Mirrored {
			continue
		}

		for _, replica := range v.replicas {
			table.set(replica.Node, v.id(), v.replicaEntry())
		}
		if p.stranded(v) {
			keepQuarantined(table, v)
		}
		table.set(v.owner(), v.id(), v.ownerEntry())
	}

	err := p.forEachDeleted(func(pv *corev1.PersistentVolume, volumeState *storage.VolumeState) {
		removal := storage.NodeVolume{Generation: storage.OwnershipOf(pv).Generation, Remove: true}
		for _, replica := range volumeState.Replicas {
			table.set(replica.Node, pv.Spec.CSI.VolumeHandle, removal)
		}
	})
	return table, err
}

// commonEntry returns the part of a directory's entry that is the same on all nodes.
func (v *volume) commonEntry() storage.NodeVolume {
	return storage.NodeVolume{
		Claim:      v.claimName(),
		Generation: v.ownership.Generation,
		Size:       v.pv.Spec.Capacity.Storage().Value(),
	}
}

func (v *volume) replicaEntry() storage.NodeVolume {
	entry := v.commonEntry()
	entry.Owner = v.owner()
	return entry
}

func (v *volume) ownerEntry() storage.NodeVolume {
	entry := v.commonEntry()
	entry.Interval = v.group.syncInterval()
	entry.Quarantined = v.ownership.Quarantined

	for _, replica := range v.replicas {
		if v.shouldSend(replica) {
			entry.Replicas = append(entry.Replicas, replica.Node)
		}
		if replica.Lost {
			entry.Lost = append(entry.Lost, replica.Node)
		}
	}

	if len(v.state.Group) > 0 {
		entry.Group = v.state.Group[0]
		entry.New = v.ownership.New
	}
	if v.hasMoveTarget() && !v.move.Converts() {
		entry.Move = v.move
	}
	return entry
}

// keepQuarantined requests that a volume's earlier owners keep their quarantined data.
func keepQuarantined(table assignmentTable[storage.NodeVolume], v *volume) {
	entry := v.replicaEntry()
	for _, data := range v.state.Quarantined {
		if data.Node == v.owner() {
			continue
		}

		if existing, ok := table[data.Node][v.id()]; ok {
			entry = existing
		}
		entry.KeepQuarantined = true
		table.set(data.Node, v.id(), entry)
	}
}

// assignMirrors returns the entries for the copies of mirrored volumes.
func (p *pass) assignMirrors() (assignmentTable[storage.NodeMirror], error) {
	table := assignmentTable[storage.NodeMirror]{}
	setOnMembers := func(pv *corev1.PersistentVolume, entry storage.NodeMirror) {
		entry.Claim = claimNameOf(pv)
		for _, member := range entry.Record.Members {
			table.set(member.Node, pv.Spec.CSI.VolumeHandle, entry)
		}
	}

	for _, v := range p.volumes {
		if v.state.Mirror == nil {
			continue
		}

		images, err := p.runningImages(v.group)
		if err != nil {
			return nil, err
		}
		mirror := v.state.Mirror
		entry := storage.NodeMirror{
			Record:          mirror.Record,
			Conversion:      v.conversion(),
			Images:          images,
			Unreserved:      mirror.Unreserved,
			ForcedEpoch:     mirror.ForcedEpoch,
			KeepOverwritten: true,
			SafeResync:      !mirror.UnsafeResync,
			Room:            p.roomPolicy(v),
			Cut:             v.nodeCut(),
			Revert:          v.nodeRevert(),
		}
		if v.moveIsStopping() && !v.move.Converts() {
			entry.Release = v.move.Since
		}
		if v.revertBlocksMove() {
			entry.Release = mirror.Revert.Since
		}
		setOnMembers(v.pv, entry)
	}
	p.ctrl.anyMirrored.Store(len(table) > 0)

	err := p.forEachDeleted(func(pv *corev1.PersistentVolume, volumeState *storage.VolumeState) {
		if volumeState.Mirror != nil && pv.Spec.ClaimRef != nil {
			setOnMembers(pv, storage.NodeMirror{Record: volumeState.Mirror.Record, Remove: true})
		}
	})
	return table, err
}

// runningImages returns the images of a group's running Pods, as a map from reference to digest.
// The digest is empty if the Pod is not pinned to one.
func (p *pass) runningImages(g *group) (map[string]string, error) {
	var images map[string]string
	for _, cached := range g.pods {
		row, exists := p.term.Store.Get(cached.Key)
		if !exists || cached.Deleting || cached.Phase != corev1.PodRunning {
			continue
		}
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}

		if images == nil {
			images = map[string]string{}
		}
		for _, container := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			digest := object.PinnedImage(pod, container.Name)
			reference := object.ResolveImage(p.term.Store, pod.Namespace, container.Image, digest)
			images[reference] = digest
		}
	}
	return images, nil
}

// forEachDeleted calls visit for each managed volume whose data is being deleted.
func (p *pass) forEachDeleted(visit func(*corev1.PersistentVolume, *storage.VolumeState)) error {
	for _, row := range p.term.Store.List(object.KindPersistentVolume, "", "") {
		pv, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return err
		}
		if pv.DeletionTimestamp == nil || !storage.IsManaged(pv) {
			continue
		}

		volumeState, err := object.VolumeStateOf(p.term.Store, pv)
		if err != nil {
			return err
		}
		visit(pv, volumeState)
	}
	return nil
}
