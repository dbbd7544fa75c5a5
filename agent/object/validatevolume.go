package object

import (
	"slices"

	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// claimSettings are the storage.VolumeSettings that apply to claims. The rest apply to Pods.
var claimSettings = []string{
	storage.AnnotationCopies, storage.AnnotationOnNodeLoss, storage.AnnotationSyncInterval, storage.AnnotationThin, storage.AnnotationMirrored,
	storage.AnnotationWhenFull,
}

// validateVolumeSettings rejects volume settings on an object or Pod template where they have no
// effect, with a hint on where they belong.
func validateVolumeSettings(p *schema.Problems, annotations map[string]string, path string, isClaim, isPod bool) {
	for _, key := range storage.VolumeSettings {
		if _, ok := annotations[key]; !ok {
			continue
		}
		switch forClaims := slices.Contains(claimSettings, key); {
		case forClaims && !isClaim:
			p.Hint(schema.Keyed(path, key), "set it on the PersistentVolumeClaim, or in a StatefulSet's spec.volumeClaimTemplates.metadata.annotations", "is only valid on claims")
		case !forClaims && !isPod:
			p.Hint(schema.Keyed(path, key), "set it on the Pod that uses the claim, or in a Deployment's spec.template.metadata.annotations", "is only valid on Pods")
		}
	}
}

// rejectBackupSettings rejects backup settings on an object where they have no effect, with a hint
// on where they belong.
func rejectBackupSettings(p *schema.Problems, annotations map[string]string, path string) {
	for _, key := range backup.Settings {
		if _, ok := annotations[key]; ok {
			p.Hint(schema.Keyed(path, key), "set it on the PersistentVolumeClaim, in a StatefulSet's "+
				"spec.volumeClaimTemplates.metadata.annotations, or on the namespace to cover all its claims", "is only valid on claims")
		}
	}
}

// rejectAutomatic rejects the annotation of an automatic class on anything else.
func rejectAutomatic(p *schema.Problems, annotations map[string]string, path string) {
	if _, ok := annotations[storage.AnnotationAutomatic]; ok {
		p.Hint(schema.Keyed(path, storage.AnnotationAutomatic), `remove it, and run "skein volume mirror --default"`, "is only valid on StorageClasses")
	}
}
