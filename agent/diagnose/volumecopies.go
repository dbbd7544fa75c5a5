package diagnose

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// copyTroubles says which claims have no recent copy of their data; others is how many nodes there
// are beside one. Of data whose node is lost more is to be said than that.
func (dg *Diagnoser) copyTroubles(others int) (string, error) {
	var all []*storage.CopyState
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPersistentVolumeClaim, "", "") {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return "", err
		}
		volume := dg.VolumeOf(claim.Namespace, claim.Name)
		if volume == nil || volume.Annotations[storage.AnnotationVolumeNew] != "" {
			continue // there is nothing to copy yet
		}
		if node, there := dg.Node(storage.VolumeNode(volume)); !there || core.NodeStatus(node) != "Ready" {
			continue
		}
		recorded, err := object.VolumeStateOf(dg.Cfg.Consensus.Store(), volume)
		if err != nil {
			return "", err
		}
		if one := storage.CopyStateOf(claim, volume, recorded); one != nil && !recorded.Missing() {
			all = append(all, one)
		}
	}
	if dg.Cfg.Format != nil && dg.Cfg.Format() < storage.FormatVolumeCopies {
		return "", nil // an older build is there, of which the status tells
	}
	return storage.CopyTroubles(all, others, dg.Cfg.Now()), nil
}

// copiesOf tells of the copies of a PersistentVolume, or of that of a claim, for its description.
func (dg *Diagnoser) copiesOf(row *state.Row) []string {
	volume := &corev1.PersistentVolume{}
	obj, err := object.DecodeAny(row)
	if err != nil {
		return nil // the description tells
	}
	switch o := obj.(type) {
	case *corev1.PersistentVolume:
		volume = o
	case *corev1.PersistentVolumeClaim:
		if volume = dg.VolumeOf(o.Namespace, o.Name); volume == nil {
			return nil
		}
	}
	recorded, err := object.VolumeStateOf(dg.Cfg.Consensus.Store(), volume)
	if err != nil {
		return []string{err.Error()}
	}
	return storage.CopyLines(recorded.Copies, dg.Cfg.Now())
}
