package migrate

import (
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// moveVolumeState creates the VolumeState of a PersistentVolume. Formats before 12 stored its fields as
// JSON in the volume's annotations.
func moveVolumeState(c *conversion) error {
	volume := c.obj.(*corev1.PersistentVolume)
	s := storage.NewVolumeState(volume)
	found, err := takeAnnotations(volume, map[string]any{
		"skein.dev/volume-copies": &s.Replicas,
		"skein.dev/volume-move":   &s.Move,
		"skein.dev/volume-pods":   &s.Pods,
		"skein.dev/volume-asides": &s.Quarantined,
		"skein.dev/volume-backup": &s.Backup,
	})
	if err != nil || !found {
		return err
	}
	c.changed = true

	other, err := c.others(object.KeyOf(s))
	if err != nil {
		return err
	}
	if stored, exists := other.(*storage.VolumeState); exists {
		if stored.VolumeUID == volume.UID {
			return nil // it is newer than the annotations
		}
		s.ObjectMeta = stored.ObjectMeta // replace the state of an earlier volume with this name
	}
	c.created = append(c.created, s)
	return nil
}

// moveVolumeAssignment creates the VolumeAssignment of a Node. Formats before 12 stored its fields as
// JSON in the Node's annotations.
func moveVolumeAssignment(c *conversion) error {
	node := c.obj.(*corev1.Node)
	a := storage.NewVolumeAssignment(node.Name, node.UID)
	found, err := takeAnnotations(node, map[string]any{
		"skein.dev/volumes-here":    &a.Volumes,
		"skein.dev/deleted-volumes": &a.Deleted,
	})
	if err != nil || !found {
		return err
	}
	c.changed = true

	stored, err := c.others(object.KeyOf(a))
	if err != nil || stored != nil { // a stored one is newer than the annotations
		return err
	}
	c.created = append(c.created, a)
	return nil
}

// takeAnnotations decodes annotations into the given fields, and removes them from obj. It reports
// whether obj had any.
func takeAnnotations(obj object.Object, fields map[string]any) (found bool, _ error) {
	annotations := obj.GetAnnotations()
	for key, field := range fields {
		text, exists := annotations[key]
		if !exists {
			continue
		}
		found = true
		delete(annotations, key)

		if text == "" {
			continue
		}
		if err := json.Unmarshal([]byte(text), field); err != nil {
			return false, fmt.Errorf("read the annotation %s: %w", key, err)
		}
	}
	return found, nil
}

// markDefaultSize records that the Compose converter has chosen the size of a claim. Releases up to 0.2.0
// chose 10Gi, and did not mark the claim.
func markDefaultSize(c *conversion) error {
	claim := c.obj.(*corev1.PersistentVolumeClaim)
	_, marked := claim.Annotations[storage.AnnotationDefaultSize]
	if marked || !hasComposeLabels(claim) {
		return nil
	}

	// Charts use the same labels.
	other, err := c.others(state.Key{Kind: object.KindNamespace, Name: claim.Namespace})
	namespace, exists := other.(*corev1.Namespace)
	if !exists || !object.IsProject(namespace) {
		return err
	}

	setAnnotation(claim, storage.AnnotationDefaultSize, "10Gi")
	c.changed = true
	return nil
}

func hasComposeLabels(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Labels["app.kubernetes.io/part-of"] == claim.Namespace &&
		claim.Labels["app.kubernetes.io/component"] == "data" &&
		claim.Labels["app.kubernetes.io/managed-by"] != "Helm"
}

func setAnnotation(obj object.Object, key, value string) {
	annotations := obj.GetAnnotations()
	if annotations == nil {
		annotations = map[string]string{}
	}
	annotations[key] = value
	obj.SetAnnotations(annotations)
}
