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

// BackupTarget returns where the backups of a claim are, with what opens it.
func BackupTarget(store *state.Store, sealer Sealer, plan *backup.Plan, namespace, claim string) (*skeinv1.BackupTarget, error) {
	row, there := store.Get(state.Key{Kind: KindSecret, Namespace: namespace, Name: plan.Secret})
	if !there {
		return nil, fmt.Errorf("secret %q with the keys of the bucket is not in namespace %s: make it with \"skein create secret generic %s -n %s --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…\"",
			plan.Secret, namespace, plan.Secret, namespace)
	}
	if sealer == nil {
		return nil, errors.New("this node cannot open Secrets")
	}
	secret, err := OpenSecret(row, sealer)
	if err != nil {
		return nil, err
	}
	return plan.Target(namespace, claim, secret.Data)
}

// BackupSource names a volume to the node that is to save it.
func BackupSource(claim *corev1.PersistentVolumeClaim, volume *corev1.PersistentVolume) (*skeinv1.BackupSource, error) {
	size := claim.Spec.Resources.Requests[corev1.ResourceStorage]
	out := &skeinv1.BackupSource{Volume: volume.Spec.CSI.VolumeHandle, Generation: storage.VolumeGeneration(volume), Claim: claim.Namespace + "/" + claim.Name, Size: size.String()}
	if claim.Spec.StorageClassName != nil {
		out.StorageClass = *claim.Spec.StorageClassName
	}
	var err error
	out.Manifest, err = json.Marshal(savedClaim(claim))
	return out, err
}

// maxSavedMeta bounds the labels and annotations of a claim that its backup has, in bytes: what
// begins a backup is read in one piece.
const maxSavedMeta = 16 << 10

// savedClaim is what a backup says of a claim, for one that is made anew.
func savedClaim(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	out := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: claim.Namespace, Name: claim.Name}}
	out.Spec.AccessModes, out.Spec.VolumeMode = claim.Spec.AccessModes, claim.Spec.VolumeMode
	out.Spec.Resources, out.Spec.StorageClassName = claim.Spec.Resources, claim.Spec.StorageClassName
	labels, notes := maps.Clone(claim.Labels), maps.Clone(claim.Annotations)
	// Those of other programs tell of the claim that was, like what kubectl applied last.
	maps.DeleteFunc(notes, func(k, _ string) bool {
		return !strings.HasPrefix(k, annotationPrefix) || IsClusterAnnotation(k) && k != AnnotationApplied
	})
	size := 0
	for _, set := range []map[string]string{labels, notes} {
		for k, v := range set {
			size += len(k) + len(v)
		}
	}
	if size <= maxSavedMeta {
		out.Labels, out.Annotations = labels, notes
	}
	return out
}

// NoteClaim writes on a volume what its claim says beside what the volume says itself. It tells whether
// that is news.
func NoteClaim(volume *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) (changed bool, err error) {
	saved, text := savedClaim(claim), ""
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

// ClaimFromBackup returns the claim that a backup is of, to be made anew under another name or the
// same. It answers nil if the backup does not tell, as those of older builds, or if what it tells
// makes no claim with a volume of skein's own.
func ClaimFromBackup(manifest []byte, namespace, name string) *corev1.PersistentVolumeClaim {
	var said corev1.PersistentVolumeClaim
	if len(manifest) == 0 || json.Unmarshal(manifest, &said) != nil {
		return nil
	}
	out := savedClaim(&said) // an archive may have been written by anything
	out.Namespace, out.Name = namespace, name
	var p schema.Problems
	Default(out)
	if Validate(out, &p); len(p.List) > 0 {
		return nil
	}
	return out
}
