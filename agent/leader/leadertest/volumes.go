package leadertest

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// ClaimTemplate gives a StatefulSet the claim template "data" of the given size.
func ClaimTemplate(size string) func(*appsv1.StatefulSet) {
	return func(s *appsv1.StatefulSet) {
		claim := corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data"}}
		claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
		claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)}
		s.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{claim}
		s.Spec.Template.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: claim.Name, MountPath: "/data"}}
	}
}

// ClaimKey returns the key of a PersistentVolumeClaim in the default namespace.
func ClaimKey(name string) state.Key {
	return state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: "default", Name: name}
}

// PutClaim creates a PersistentVolumeClaim of 1 GiB.
func (w *World) PutClaim(name string, mode corev1.PersistentVolumeAccessMode) {
	w.T.Helper()
	c := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(fmt.Sprint("claim-", name, len(w.Transactions())))}}
	c.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{mode}
	c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	c.Status.Phase = corev1.ClaimPending
	w.Put(c)
}

// MountClaims makes the Pods of a Deployment mount the given claims.
func MountClaims(claims ...string) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		d.Spec.Template.Spec.Volumes = nil
		c := &d.Spec.Template.Spec.Containers[0]
		c.VolumeMounts = nil
		for _, claim := range claims {
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: claim, MountPath: "/" + claim})
			d.Spec.Template.Spec.Volumes = append(d.Spec.Template.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim},
			}})
		}
	}
}

// VolumeNode returns the node that owns the volume of a claim, which must be bound.
func (w *World) VolumeNode(claim string) string {
	w.T.Helper()
	row, ok := w.Store.Get(ClaimKey(claim))
	if !ok {
		w.T.Fatalf("claim %s does not exist", claim)
	}
	c := Decode[corev1.PersistentVolumeClaim](w, row)
	row, ok = w.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: c.Spec.VolumeName})
	if !ok || c.Status.Phase != corev1.ClaimBound {
		w.T.Fatalf("claim %s is %s, volume %q exists: %v; want the claim bound to an existing volume", claim, c.Status.Phase, c.Spec.VolumeName, ok)
	}
	return storage.VolumeNode(Decode[corev1.PersistentVolume](w, row))
}

// VolumeOf returns the PersistentVolume of a claim.
func (w *World) VolumeOf(claim string) *corev1.PersistentVolume {
	w.T.Helper()
	c := Decode[corev1.PersistentVolumeClaim](w, Found(w.Store.Get(ClaimKey(claim))))
	return Decode[corev1.PersistentVolume](w, Found(w.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: c.Spec.VolumeName})))
}

// VolumeStateOf returns the state of a claim's volume.
func (w *World) VolumeStateOf(claim string) *storage.VolumeState {
	w.T.Helper()
	s, err := object.VolumeStateOf(w.Store, w.VolumeOf(claim))
	if err != nil {
		w.T.Fatal(err)
	}
	return s
}

// AssignmentOf returns the volumes that are assigned to a node.
func (w *World) AssignmentOf(node string) *storage.VolumeAssignment {
	w.T.Helper()
	a, err := object.VolumeAssignmentOf(w.Store, node)
	if err != nil {
		w.T.Fatal(err)
	}
	return a
}
