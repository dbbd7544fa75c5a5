package storage

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/core"
)

// VolumeDriver is the CSI driver name of volumes that skein manages as directories on a node.
const VolumeDriver = "skein.dev"

// IsManaged reports whether a volume's data is in a directory that skein manages. Volumes of other
// CSI drivers are not managed. Older builds let users create a CSI volume without a driver name;
// such a volume counts as managed.
func IsManaged(v *corev1.PersistentVolume) bool {
	return v.Spec.CSI != nil && (v.Spec.CSI.Driver == VolumeDriver || v.Spec.CSI.Driver == "")
}

// KeepDeleted is how long the data of a deleted claim is retained.
const KeepDeleted = 7 * 24 * time.Hour

// EvictDeletedPercent is the disk usage at which the data of deleted claims is removed before
// KeepDeleted has passed. At this usage, unused images have already been removed and the node still
// accepts Pods.
const EvictDeletedPercent = 90

// AnnotationKeptUntil is set on a PersistentVolume whose claim was deleted. It holds the time after
// which the volume's data may be removed.
const AnnotationKeptUntil = "skein.dev/kept-until"

// VolumeAnnotations are the volume annotations on Pods that only the cluster writes.
var VolumeAnnotations = []string{core.AnnotationVolumes}

// KeptUntil returns until when a volume's data is retained. released is false if its claim has not
// been deleted.
func KeptUntil(v *corev1.PersistentVolume) (until time.Time, released bool) {
	until, err := time.Parse(time.RFC3339, v.Annotations[AnnotationKeptUntil])
	return until, err == nil
}

// forever is the retention deadline of a volume with the reclaim policy Retain. Only a user can
// delete such a volume.
var forever = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)

// Retained reports whether a volume's reclaim policy keeps its data until a user deletes the volume.
// Volumes are never recycled.
func Retained(v *corev1.PersistentVolume) bool {
	policy := v.Spec.PersistentVolumeReclaimPolicy
	return policy == corev1.PersistentVolumeReclaimRetain || policy == corev1.PersistentVolumeReclaimRecycle
}

// KeepUntil returns the retention deadline for a volume whose claim is deleted now.
func KeepUntil(v *corev1.PersistentVolume, now time.Time) time.Time {
	if Retained(v) {
		return forever
	}
	return now.Add(KeepDeleted)
}

// ReleaseVolume records that a volume's claim was deleted.
func ReleaseVolume(v *corev1.PersistentVolume, until time.Time) {
	if v.Annotations == nil {
		v.Annotations = map[string]string{}
	}
	v.Annotations[AnnotationKeptUntil] = until.UTC().Format(time.RFC3339)
	delete(v.Annotations, AnnotationKeptFor)
	v.Status.Phase = corev1.VolumeReleased
}

// ExpireVolume marks the data of a released volume for removal. The volume can no longer be bound
// to a claim.
func ExpireVolume(v *corev1.PersistentVolume, now time.Time) {
	ReleaseVolume(v, now)
	v.DeletionTimestamp = &metav1.Time{Time: now.UTC().Truncate(time.Second)}
}

// ReclaimVolume binds a released volume to a new claim with the same name.
func ReclaimVolume(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) {
	delete(v.Annotations, AnnotationKeptUntil)
	delete(v.Annotations, AnnotationKeptFor)
	delete(v.Annotations, AnnotationVolumeDiscarded)
	delete(v.Annotations, AnnotationVolumeReplaced)
	v.Spec.ClaimRef.UID = c.UID
	v.Status.Phase = corev1.VolumeBound
}

// provisionedPrefix is the name prefix of all dynamically provisioned volumes.
const provisionedPrefix = "pvc-"

// Provisioned reports whether name is that of a dynamically provisioned volume, in this cluster or
// another. A user cannot recreate such a volume; its data must come from a backup.
func Provisioned(name string) bool { return strings.HasPrefix(name, provisionedPrefix) }

// RestoreCommand returns advice for a claim whose volume is missing.
func RestoreCommand(namespace, claim string) string {
	return fmt.Sprintf(`run "skein volume restore %s FILE -n %s" to restore the data from a backup`, claim, namespace) +
		" (" + listBackupsAdvice(namespace, claim) + ")"
}

// listBackupsAdvice names the command that also finds a claim's cluster backups.
func listBackupsAdvice(namespace, claim string) string {
	return fmt.Sprintf(`for a scheduled backup, see "skein volume backups %s -n %s"`, claim, namespace)
}

// RecoveryAdvice explains how to recover a volume whose data exists only on nodes that are down.
// nodes are the names of those nodes.
func RecoveryAdvice(v *corev1.PersistentVolume, nodes []string) string {
	command := fmt.Sprintf("skein volume restore %s FILE -n %s", v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
	scheduled := listBackupsAdvice(v.Spec.ClaimRef.Namespace, v.Spec.ClaimRef.Name)
	if len(nodes) == 0 {
		return `run "` + command + `" to restore a backup (` + scheduled + ")"
	}
	return "bring back node " + strings.Join(nodes, " or ") + `, or run "` + command + `" to restore a backup (switch the host off first, and add --replace --node-is-off; ` + scheduled + ")"
}

// A ProvisionedVolume is a volume to create for a claim.
type ProvisionedVolume struct {
	Claim *corev1.PersistentVolumeClaim
	Node  string // the node that stores it
	UID   string
	Now   metav1.Time
}

// Object returns the PersistentVolume.
func (v ProvisionedVolume) Object() *corev1.PersistentVolume {
	c := v.Claim
	name := provisionedPrefix + string(v.Claim.UID)
	out := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, CreationTimestamp: v.Now, Generation: 1, Annotations: map[string]string{AnnotationVolumeNew: "true"}}}
	out.UID = types.UID(v.UID)
	out.Spec = corev1.PersistentVolumeSpec{
		Capacity:    corev1.ResourceList{corev1.ResourceStorage: c.Spec.Resources.Requests[corev1.ResourceStorage]},
		AccessModes: c.Spec.AccessModes, VolumeMode: c.Spec.VolumeMode,
		PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimDelete,
		PersistentVolumeSource:        corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: VolumeDriver, VolumeHandle: name}},
		ClaimRef:                      &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: c.Namespace, Name: c.Name, UID: c.UID},
		NodeAffinity:                  OnNode(v.Node),
	}
	if c.Spec.StorageClassName != nil {
		out.Spec.StorageClassName = *c.Spec.StorageClassName
	}
	out.Status.Phase = corev1.VolumeBound
	return out
}

// OnNode returns the affinity of a volume that is on a single node.
func OnNode(name string) *corev1.VolumeNodeAffinity {
	return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{name}}},
	}}}}
}

// BindClaim records in a claim that it is bound to v.
func BindClaim(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) {
	c.Spec.VolumeName = v.Name
	c.Status.Phase = corev1.ClaimBound
	c.Status.AccessModes = v.Spec.AccessModes
	c.Status.Capacity = v.Spec.Capacity
}

// VolumeNode returns the node that a volume is on, or "" if it is not tied to a single node.
func VolumeNode(v *corev1.PersistentVolume) string {
	if v.Spec.NodeAffinity == nil || v.Spec.NodeAffinity.Required == nil || len(v.Spec.NodeAffinity.Required.NodeSelectorTerms) != 1 {
		return ""
	}
	for _, e := range v.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions {
		if e.Key == corev1.LabelHostname && e.Operator == corev1.NodeSelectorOpIn && len(e.Values) == 1 {
			return e.Values[0]
		}
	}
	return ""
}
