package storage

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
)

// What the leader writes on a PersistentVolume that goes to other nodes.
const (
	// AnnotationVolumeLeased is "true" where every Pod that may write to the volume runs under a
	// lease: only then the work goes on from a copy without a person's word.
	AnnotationVolumeLeased = "skein.dev/volume-leased"
	// AnnotationVolumeFrom names the VolumeAside on its node that the volume goes on from.
	AnnotationVolumeFrom = "skein.dev/volume-from-aside"
)

// A VolumeAside is what an earlier owner of a volume has left on its node: it was lost, and the
// work had gone on from a copy when it came back.
type VolumeAside struct {
	ID         string    `json:"-"` // of the volume
	Node       string    `json:"node"`
	Name       string    `json:"name"`
	Generation int64     `json:"generation"`
	Since      time.Time `json:"since"`
	Written    time.Time `json:"written,omitzero"` // when it was last written to, as far as is known
}

// SetVolumeNode makes a node the owner of a volume.
func SetVolumeNode(v *corev1.PersistentVolume, node string) {
	v.Spec.NodeAffinity = ProvisionedVolume{Claim: &corev1.PersistentVolumeClaim{}, Node: node}.Object().Spec.NodeAffinity
}

// VolumeLeased tells whether every Pod that may write to a volume runs under a lease.
func VolumeLeased(v *corev1.PersistentVolume) bool {
	return v.Annotations[AnnotationVolumeLeased] == "true"
}

// SetVolumeLeased writes whether that is so.
func SetVolumeLeased(v *corev1.PersistentVolume, leased bool) { //nolint:revive // leased is a fact, not a mode
	if !leased {
		delete(v.Annotations, AnnotationVolumeLeased)
		return
	}
	annotate(v, AnnotationVolumeLeased, "true")
}

// AsideOn returns what the last of the earlier owners has left on a node, nil if there is nothing;
// an empty name stands for any node.
func AsideOn(asides []VolumeAside, node string) (last *VolumeAside) {
	for i := range asides {
		if a := &asides[i]; (node == "" || a.Node == node) && (last == nil || a.Generation > last.Generation) {
			last = a
		}
	}
	return last
}

// Text says what it is: "node n1 has what it held when it was lost, last written to at …".
func (a *VolumeAside) Text() string {
	if a.Written.IsZero() {
		return "node " + a.Node + " has what it held when it was lost, before " + a.Since.UTC().Format(momentForm)
	}
	return "node " + a.Node + " has what it held when it was lost, last written to at " + a.Written.UTC().Format(momentForm)
}

// momentForm is how people read a moment.
const momentForm = "2006-01-02 15:04:05 UTC"

// RemainsCommands says what can be done with what an earlier owner of a volume has left.
func RemainsCommands(v *corev1.PersistentVolume, a *VolumeAside) string {
	claim := v.Spec.ClaimRef
	return fmt.Sprintf("\"skein volume failover %s -n %s --remains %s --node-is-off\" goes on from that, \"skein volume backup %s FILE -n %s --remains %s\" saves it",
		claim.Name, claim.Namespace, a.Node, claim.Name, claim.Namespace, a.Node)
}

// SetVolumeFrom writes what an earlier owner has left that a volume goes on from; empty: its copy.
func SetVolumeFrom(v *corev1.PersistentVolume, aside string) {
	if aside == "" {
		delete(v.Annotations, AnnotationVolumeFrom)
		return
	}
	annotate(v, AnnotationVolumeFrom, aside)
}

// PastStuckDisk says how the work on a volume goes on whose node has a stuck disk.
func PastStuckDisk(v *corev1.PersistentVolume, s *VolumeState, disk string) string {
	claim, node := v.Spec.ClaimRef.Name+" -n "+v.Spec.ClaimRef.Namespace, VolumeNode(v)
	whole := slices.ContainsFunc(s.Copies, func(c VolumeCopy) bool { return !c.At.IsZero() })
	off := fmt.Sprintf("cut the power of node %s, and \"skein volume failover %s --node-is-off\" goes on from the copy", node, claim)
	switch {
	case disk != core.DiskHangs:
		return fmt.Sprintf("\"skein volume copy %s\" still saves what can be read; then %s", claim, off)
	case whole:
		return off
	}
	return fmt.Sprintf("there is no whole copy of it: repair the disk of node %s and start that again, or bring back a backup by \"skein volume restore\"", node)
}
