package object

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// BackupTarget returns the location of a claim's backups and the credentials to access it.
func BackupTarget(store *state.Store, sealer Sealer, plan *backup.Plan, namespace, claim string) (*skeinv1.BackupTarget, error) {
	row, ok := store.Get(state.Key{Kind: KindSecret, Namespace: namespace, Name: plan.Secret})
	if !ok {
		return nil, fmt.Errorf("secret %q not found in namespace %s: store the bucket's credentials in it with \"skein "+
			"create secret generic %s -n %s --from-literal=AWS_ACCESS_KEY_ID=… "+
			"--from-literal=AWS_SECRET_ACCESS_KEY=…\"",
			plan.Secret, namespace, plan.Secret, namespace)
	}
	if sealer == nil {
		return nil, errors.New("this node cannot decrypt Secrets")
	}
	secret, err := OpenSecret(row, sealer)
	if err != nil {
		return nil, err
	}
	return plan.Target(namespace, claim, secret.Data)
}

// BackupSource describes a volume to the node that will back it up.
func BackupSource(claim *corev1.PersistentVolumeClaim, volume *corev1.PersistentVolume) (*skeinv1.BackupSource, error) {
	size := claim.Spec.Resources.Requests[corev1.ResourceStorage]
	out := &skeinv1.BackupSource{Volume: volume.Spec.CSI.VolumeHandle, Generation: storage.OwnershipOf(volume).Generation, Claim: claim.Namespace + "/" + claim.Name, Size: size.String()}
	if claim.Spec.StorageClassName != nil {
		out.StorageClass = *claim.Spec.StorageClassName
	}

	// The claim of a converted volume does not say that it is mirrored. The class "mirrored" does,
	// but an older build would then limit the restored volume to the claim's size.
	manifest := backupManifest{PersistentVolumeClaim: *savedClaim(claim)}
	kind := SavedKindOf(storage.OwnershipOf(volume))
	if kind == SavedReserved || kind == SavedThin {
		out.StorageClass = storage.ClassMirrored
	}
	if kind == SavedThin || kind == SavedAutomatic {
		manifest.VolumeKind = kind
	}

	var err error
	out.Manifest, err = json.Marshal(manifest)
	return out, err
}

// maxSavedMeta limits the size in bytes of the claim labels and annotations saved in a backup,
// because the backup's header is read into memory as a whole.
const maxSavedMeta = 16 << 10

// savedClaim returns the parts of a claim that a backup stores so that the claim can be recreated.
func savedClaim(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	out := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: claim.Namespace, Name: claim.Name}}
	out.Spec.AccessModes = claim.Spec.AccessModes
	out.Spec.VolumeMode = claim.Spec.VolumeMode
	out.Spec.Resources = claim.Spec.Resources
	out.Spec.StorageClassName = claim.Spec.StorageClassName
	labels, annotations := maps.Clone(claim.Labels), maps.Clone(claim.Annotations)
	// Other programs' annotations, such as kubectl's last-applied configuration, only describe the
	// original claim.
	maps.DeleteFunc(annotations, func(k, _ string) bool {
		return !strings.HasPrefix(k, annotationPrefix) && k != storage.AnnotationShared || IsClusterAnnotation(k) && k != AnnotationApplied
	})
	size := 0
	for _, set := range []map[string]string{labels, annotations} {
		for k, v := range set {
			size += len(k) + len(v)
		}
	}
	if size <= maxSavedMeta {
		out.Labels = labels
		out.Annotations = annotations
	}
	return out
}

// AnnotateVolumeWithClaim records the claim's labels and annotations on its volume. It reports
// whether the volume changed.
func AnnotateVolumeWithClaim(volume *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) (changed bool, err error) {
	saved := savedClaim(claim)
	text := ""
	delete(saved.Annotations, AnnotationApplied)
	if len(saved.Labels)+len(saved.Annotations) > 0 {
		body, err := json.Marshal(metav1.ObjectMeta{Labels: saved.Labels, Annotations: saved.Annotations})
		if err != nil {
			return false, err
		}
		text = string(body)
	}
	switch {
	case volume.Annotations[storage.AnnotationVolumeClaim] == text:
		return false, nil
	case text == "":
		delete(volume.Annotations, storage.AnnotationVolumeClaim)
		return true, nil
	case volume.Annotations == nil:
		volume.Annotations = map[string]string{}
	}
	volume.Annotations[storage.AnnotationVolumeClaim] = text
	return true, nil
}

// ClaimFromBackup returns the claim stored in a backup's manifest, ready to be created under the
// given name. It returns nil if there is no manifest, as in backups from older builds, or if the
// manifest is not a valid claim for a volume that skein manages.
func ClaimFromBackup(manifest []byte, namespace, name string) *corev1.PersistentVolumeClaim {
	var stored corev1.PersistentVolumeClaim
	if len(manifest) == 0 || json.Unmarshal(manifest, &stored) != nil {
		return nil
	}
	out := savedClaim(&stored) // the archive is untrusted input
	out.Namespace = namespace
	out.Name = name
	var p schema.Problems
	Default(out)
	Validate(out, &p)
	if len(p.List) > 0 {
		return nil
	}
	return out
}
