package replica

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// recoverRetryInterval is how often recoverVolumes checks whether all nodes have reported.
const recoverRetryInterval = 5 * time.Second

// An unknownVolume is data that a node has reported, but for which no PersistentVolume exists.
type unknownVolume struct {
	node     string
	mirrored bool
	record   mirrorstate.Record // as that node has stored it
}

// recoverVolumes recreates a missing PersistentVolume if a claim refers to it and some node has its
// data. This happens after the Raft log was restored from a snapshot, or when a removed node
// returns.
func (p *pass) recoverVolumes() error {
	p.reports.mu.Lock()
	defer p.reports.mu.Unlock()

	unknown := p.unknownVolumes()
	if len(unknown) == 0 {
		return nil
	}
	if !p.allPlacesReported() {
		p.requeueAfter(recoverRetryInterval)
		return nil
	}

	for _, row := range p.term.Store.List(object.KindPersistentVolumeClaim, "", "") {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		found := unknown[claim.Spec.VolumeName]
		if found.node == "" || claim.DeletionTimestamp != nil {
			continue
		}

		delete(unknown, claim.Spec.VolumeName) // bind the volume to only one claim
		if err := p.recoverVolume(claim, row.Version, found); err != nil {
			return err
		}
	}
	return nil
}

// unknownVolumes returns the reported data that has no PersistentVolume, by volume ID. For a
// directory, it returns the node with the highest generation. The caller holds p.reports.mu.
func (p *pass) unknownVolumes() map[string]unknownVolume {
	unknown := map[string]unknownVolume{}
	known := func(id string) bool {
		_, exists := p.term.Store.Get(volumeKey(id))
		return exists
	}

	highest := map[string]int64{} // generations, by ID
	for _, name := range slices.Sorted(maps.Keys(p.reports.places)) {
		for id, generation := range p.reports.places[name].Own {
			if !known(id) && generation > highest[id] {
				highest[id] = generation
				unknown[id] = unknownVolume{node: name}
			}
		}
	}

	// Any node with a copy will do, because confirmMirror finds the primary.
	for _, name := range slices.Sorted(maps.Keys(p.reports.mirrors)) {
		for id, report := range p.reports.mirrors[name] {
			if !known(id) && p.ctrl.recovered() {
				unknown[id] = unknownVolume{node: name, mirrored: true, record: report.Record}
			}
		}
	}
	return unknown
}

// recoverVolume recreates the PersistentVolume that a claim names. The caller holds p.reports.mu.
func (p *pass) recoverVolume(claim *corev1.PersistentVolumeClaim, claimVersion uint64, found unknownVolume) error {
	id := claim.Spec.VolumeName
	pv := storage.ProvisionedVolume{
		Claim: claim,
		Node:  found.node,
		UID:   p.term.UID(),
		Now:   controller.Stamp(p.now),
	}.Object()
	pv.Name = id
	pv.Spec.CSI.VolumeHandle = id
	if err := p.setReclaimPolicy(pv); err != nil {
		return err
	}

	generation := max(1, p.reports.places[found.node].Own[id])
	ownership := storage.Ownership{Generation: generation, Mirrored: found.mirrored}
	storage.SetOwnership(pv, withKindOf(ownership, found.record, pv))
	storage.BindClaim(claim, pv)

	if err := p.putObject(pv, 0); err != nil {
		return err
	}
	if err := p.putObject(claim, claimVersion); err != nil {
		return err
	}
	p.eventAbout(controller.AboutObject(claim), corev1.EventTypeNormal, "DataFound",
		"found the volume's data on "+found.node)
	return nil
}

// setReclaimPolicy gives a volume the reclaim policy of its StorageClass, if that exists.
func (p *pass) setReclaimPolicy(pv *corev1.PersistentVolume) error {
	row, exists := p.term.Store.Get(state.Key{Kind: object.KindStorageClass, Name: pv.Spec.StorageClassName})
	if !exists {
		return nil
	}

	class, err := object.Decode[storagev1.StorageClass](row)
	if err != nil {
		return err
	}
	if class.ReclaimPolicy != nil {
		pv.Spec.PersistentVolumeReclaimPolicy = *class.ReclaimPolicy
	}
	return nil
}
