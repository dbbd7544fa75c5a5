package claims

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// automaticWarnings warns if a new claim of an automatic class is already known to get a directory
// that it has not asked for. The other reasons depend on its first Pod.
func (ru *Rules) automaticWarnings(c *corev1.PersistentVolumeClaim, subject string) ([]string, error) {
	why, intended := storage.DirectoryReason(c)
	if why == "" {
		support, err := lookup.VolumeSupport(ru.Rows())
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

// WarnDirectoryOptions warns about the annotations that a change adds to a claim, if they have no
// effect because its volume is mirrored.
func (ru *Rules) WarnDirectoryOptions(set *request.Set, i int) ([]string, error) {
	if set.Out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	claim := set.Out.Objects[i].(*corev1.PersistentVolumeClaim)

	obj, err := lookup.Object(ru.Rows(), state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}, nil)
	v, bound := obj.(*corev1.PersistentVolume)
	if !bound || !storage.OwnershipOf(v).Mirrored {
		return nil, err
	}
	obj, err = lookup.Object(ru.Rows(), object.KeyOf(claim), nil)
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
				claim.Name, key, describe.NamespaceFlag(claim.Namespace)))
		}
	}
	return warnings, nil
}
