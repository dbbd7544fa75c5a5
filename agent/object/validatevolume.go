package object

import (
	"fmt"
	"slices"

	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// claimSettings are those of storage.VolumeSettings that claims have. The others are of Pods.
var claimSettings = []string{storage.AnnotationCopies, storage.AnnotationOnNodeLoss}

// validateVolumeSettings says where the settings of volumes belong that an object, or the template
// of its Pods, has without effect.
func validateVolumeSettings(p *schema.Problems, annotations map[string]string, path string, ofClaim, ofPod bool) {
	for _, key := range storage.VolumeSettings {
		if _, given := annotations[key]; !given {
			continue
		}
		switch claims := slices.Contains(claimSettings, key); {
		case claims && !ofClaim:
			p.Hint(schema.Keyed(path, key), "set it on the PersistentVolumeClaim, of a StatefulSet on spec.volumeClaimTemplates.metadata.annotations", "is of claims")
		case !claims && !ofPod:
			p.Hint(schema.Keyed(path, key), "set it on the Pod that uses the claim, of a Deployment on spec.template.metadata.annotations", "is of Pods")
		}
	}
}

// refuseBackupSettings says where the settings of backups belong that an object has without effect.
func refuseBackupSettings(p *schema.Problems, annotations map[string]string, path string) {
	for _, key := range backup.Settings {
		if _, given := annotations[key]; given {
			p.Hint(schema.Keyed(path, key), "set it on the PersistentVolumeClaim, of a StatefulSet on spec.volumeClaimTemplates.metadata.annotations, or on the namespace for all of its claims", "is of claims")
		}
	}
}

// volumeSettingsFormat returns the least format whose builds take the settings of volumes that an
// object has, 0 if it has none, and which it is.
func volumeSettingsFormat(sets ...map[string]string) (format uint32, because string) {
	for _, set := range sets {
		if text := set[backup.AnnotationSchedule]; backup.UsesExtendedSyntax(text) {
			return backup.FormatExtendedSyntax, fmt.Sprintf("the backup schedule %q", text)
		}
		if _, given := set[backup.AnnotationVerify]; given {
			return backup.FormatVerify, "the annotation " + backup.AnnotationVerify
		}
	}
	for _, set := range sets {
		for _, key := range []string{storage.AnnotationImageFiles, networking.AnnotationNames} {
			if _, given := set[key]; given {
				return storage.FormatImageFiles, "the annotation " + key
			}
		}
	}
	for _, set := range sets {
		for _, key := range slices.Concat(storage.VolumeSettings, backup.Settings) {
			if _, given := set[key]; given {
				return storage.FormatVolumeCopies, "the annotation " + key
			}
		}
	}
	return 0, ""
}
