package inventory

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// An unknownVolume is data that a node has reported, but for which no PersistentVolume exists.
type unknownVolume struct {
	node     string
	mirrored bool
	record   mirrorstate.Record // as that node has stored it
}

// RecoverVolumes recreates a missing PersistentVolume if a claim refers to it and some node has its
// data. This happens after the Raft log was restored from a snapshot, or when a removed node
// returns.
func (c *Checker) RecoverVolumes() error {
	disks, unlock := c.View.Reports.LockDisks()
	defer unlock()

	unknown := c.unknownVolumes(disks)
	if len(unknown) == 0 {
		return nil
	}
	if !c.allPlacesReported(disks) {
		c.Txn.RequeueAfter(reports.PollInterval)
		return nil
	}

	for _, row := range c.View.Store.List(object.KindPersistentVolumeClaim, "", "") {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return err
		}
		found := unknown[claim.Spec.VolumeName]
		if found.node == "" || claim.DeletionTimestamp != nil {
			continue
		}

		delete(unknown, claim.Spec.VolumeName) // bind the volume to only one claim
		if err := c.recoverVolume(disks, claim, row.Version, found); err != nil {
			return err
		}
	}
	return nil
}

// unknownVolumes returns the reported data that has no PersistentVolume, by volume ID. For a
// directory, it returns the node with the highest generation.
func (c *Checker) unknownVolumes(disks reports.Disks) map[string]unknownVolume {
	unknown := map[string]unknownVolume{}
	known := func(id string) bool {
		_, exists := c.View.Store.Get(model.VolumeKey(id))
		return exists
	}

	highest := map[string]int64{} // generations, by ID
	for _, name := range slices.Sorted(maps.Keys(disks.Places)) {
		for id, generation := range disks.Places[name].Own {
			if !known(id) && generation > highest[id] {
				highest[id] = generation
				unknown[id] = unknownVolume{node: name}
			}
		}
	}

	// Any node with a copy will do, because ConfirmMirror finds the primary.
	for _, name := range slices.Sorted(maps.Keys(disks.Mirrors)) {
		for id, report := range disks.Mirrors[name] {
			if !known(id) && c.View.Recovered() {
				unknown[id] = unknownVolume{node: name, mirrored: true, record: report.Record}
			}
		}
	}
	return unknown
}

// recoverVolume recreates the PersistentVolume that a claim names.
func (c *Checker) recoverVolume(disks reports.Disks, claim *corev1.PersistentVolumeClaim, claimVersion uint64, found unknownVolume) error {
	id := claim.Spec.VolumeName
	pv := storage.ProvisionedVolume{
		Claim: claim,
		Node:  found.node,
		UID:   c.Txn.NewUID(),
		Now:   controller.Stamp(c.View.Now),
	}.Object()
	pv.Name = id
	pv.Spec.CSI.VolumeHandle = id
	if err := c.setReclaimPolicy(pv); err != nil {
		return err
	}

	generation := max(1, disks.Places[found.node].Own[id])
	ownership := storage.Ownership{Generation: generation, Mirrored: found.mirrored}
	storage.SetOwnership(pv, model.WithKindOf(ownership, found.record, pv))
	storage.BindClaim(claim, pv)

	if err := c.Txn.PutObject(pv, 0); err != nil {
		return err
	}
	if err := c.Txn.PutObject(claim, claimVersion); err != nil {
		return err
	}
	c.Txn.EventAbout(controller.AboutObject(claim), corev1.EventTypeNormal, "DataFound",
		"found the volume's data on "+found.node)
	return nil
}

// setReclaimPolicy gives a volume the reclaim policy of its StorageClass, if that exists.
func (c *Checker) setReclaimPolicy(pv *corev1.PersistentVolume) error {
	row, exists := c.View.Store.Get(state.Key{Kind: object.KindStorageClass, Name: pv.Spec.StorageClassName})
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
