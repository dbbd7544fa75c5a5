package store

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// VolumeSupport describes the volumes that the cluster can hold.
func (s *Store) VolumeSupport() (storage.Support, error) {
	support := storage.Support{Nodes: map[string]storage.NodeSupport{}}
	for _, row := range s.state().List(object.KindNode, "", "") {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return storage.Support{}, err
		}
		support.Nodes[node.Name] = storage.SupportOf(&node.Status)
	}
	return support, nil
}

// automaticWarnings warns if a new claim of an automatic class is already known to get a directory
// that it has not asked for. The other reasons depend on its first Pod.
func (s *Store) automaticWarnings(c *corev1.PersistentVolumeClaim, subject string) ([]string, error) {
	why, intended := storage.DirectoryReason(c)
	if why == "" {
		support, err := s.VolumeSupport()
		if err != nil {
			return nil, err
		}
		why = support.AutomaticObstacle()
	}

	if why == "" || intended {
		return nil, nil
	}
	return []string{subject + " gets a directory instead of a mirrored volume: " + why}, nil
}

// warnDirectoryOptions warns about the annotations that a change adds to a claim, if they have no
// effect because its volume is mirrored.
func (s *Store) warnDirectoryOptions(set *changeSet, i int) ([]string, error) {
	if set.out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	claim := set.out.Objects[i].(*corev1.PersistentVolumeClaim)

	obj, err := lookUp(s.state(), state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}, nil)
	v, bound := obj.(*corev1.PersistentVolume)
	if !bound || !storage.OwnershipOf(v).Mirrored {
		return nil, err
	}
	obj, err = lookUp(s.state(), object.KeyOf(claim), nil)
	old, exists := obj.(*corev1.PersistentVolumeClaim)
	if !exists {
		return nil, err
	}

	keys := []string{storage.AnnotationMirrored}
	if storage.IsAutomaticVolume(v, claim) {
		keys = append(keys, storage.DirectoryOptions(claim)...)
	}

	var warnings []string
	for _, key := range keys {
		if value := claim.Annotations[key]; value != "" && value != old.Annotations[key] {
			warnings = append(warnings, fmt.Sprintf(
				`persistentvolumeclaim/%s: %s has no effect on a mirrored volume; to convert it to a directory, run "skein volume mirror %[1]s --off%[3]s"`,
				claim.Name, key, namespaceFlag(claim.Namespace)))
		}
	}
	return warnings, nil
}
