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

// VolumeDriver is what PersistentVolumes name that are directories of skein's own on a node.
const VolumeDriver = "skein.dev"

// IsOwnVolume tells whether the data of a volume is in a directory of skein's own. What other drivers of CSI
// have is none. One that names no driver was written by hand when that was allowed.
func IsOwnVolume(v *corev1.PersistentVolume) bool {
	return v.Spec.CSI != nil && (v.Spec.CSI.Driver == VolumeDriver || v.Spec.CSI.Driver == "")
}

// AnnotationVolumeNew is "true" on a PersistentVolume until a container has been started with
// it. Only while it is there may a node make the volume's directory.
const AnnotationVolumeNew = "skein.dev/volume-new"

// KeepDeleted is how long the data of a claim that was deleted is kept.
const KeepDeleted = 7 * 24 * time.Hour

// EvictDeletedPercent is the disk usage at which the data of deleted claims is removed before
// KeepDeleted has passed. Unused images have been removed by then, and the node still accepts Pods.
const EvictDeletedPercent = 90

// AnnotationKeptUntil is on a PersistentVolume whose claim was deleted, and says when its data
// may be removed.
const AnnotationKeptUntil = "skein.dev/kept-until"

// VolumeAnnotations are those that the cluster alone writes on Pods and Nodes.
var VolumeAnnotations = []string{core.AnnotationVolumes, AnnotationDeletedVolumes, AnnotationNodeVolumes}

// KeptUntil tells until when the data of a volume is kept whose claim is gone.
func KeptUntil(v *corev1.PersistentVolume) (until time.Time, released bool) {
	until, err := time.Parse(time.RFC3339, v.Annotations[AnnotationKeptUntil])
	return until, err == nil
}

// forever is when the data of a volume may go that is to be retained: a person ends it.
var forever = time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)

// KeepUntil says how long the data of a volume is kept whose claim is deleted now.
func KeepUntil(v *corev1.PersistentVolume, now time.Time) time.Time {
	if v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return forever
	}
	return now.Add(KeepDeleted)
}

// ReleaseVolume notes that the claim of a volume is gone.
func ReleaseVolume(v *corev1.PersistentVolume, until time.Time) {
	if v.Annotations == nil {
		v.Annotations = map[string]string{}
	}
	v.Annotations[AnnotationKeptUntil] = until.UTC().Format(time.RFC3339)
	delete(v.Annotations, AnnotationKeptFor)
	v.Status.Phase = corev1.VolumeReleased
}

// EndVolume notes that the data of a released volume may go: no claim gets it any more.
func EndVolume(v *corev1.PersistentVolume, now time.Time) {
	ReleaseVolume(v, now)
	v.DeletionTimestamp = &metav1.Time{Time: now.UTC().Truncate(time.Second)}
}

// ReclaimVolume notes that a claim of the same name has the volume again.
func ReclaimVolume(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) {
	delete(v.Annotations, AnnotationKeptUntil)
	delete(v.Annotations, AnnotationKeptFor)
	delete(v.Annotations, AnnotationVolumeDiscarded)
	v.Spec.ClaimRef.UID, v.Status.Phase = c.UID, corev1.VolumeBound
}

// provisionedPrefix begins the names of all volumes that are made for claims.
const provisionedPrefix = "pvc-"

// Provisioned tells by its name whether a volume was made for a claim, here or in another cluster. If
// it is missing no person can write it again: its data comes from a backup.
func Provisioned(name string) bool { return strings.HasPrefix(name, provisionedPrefix) }

// RestoreCommand says how a claim gets data whose volume is missing.
func RestoreCommand(namespace, claim string) string {
	return fmt.Sprintf("\"skein volume restore %s FILE -n %s\" gives it the data of a backup", claim, namespace)
}

// BringBack says how a volume gets its data back that is only on nodes which are not there.
func BringBack(v *corev1.PersistentVolume, nodes []string) string {
	command := fmt.Sprintf("skein volume restore %s FILE -n %s", v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace)
	if len(nodes) == 0 {
		return "restore a backup: \"" + command + "\""
	}
	return "bring back node " + strings.Join(nodes, " or ") + ", or restore a backup: \"" + command + "\", with --replace --node-is-off if the machine is off for good"
}

// A ProvisionedVolume is a volume that is made for a claim.
type ProvisionedVolume struct {
	Claim *corev1.PersistentVolumeClaim
	Node  string // that keeps it
	UID   string
	Now   metav1.Time
}

// Object returns the PersistentVolume.
func (v ProvisionedVolume) Object() *corev1.PersistentVolume {
	c, name := v.Claim, provisionedPrefix+string(v.Claim.UID)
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

// OnNode is the affinity of a volume that is on one node.
func OnNode(name string) *corev1.VolumeNodeAffinity {
	return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{name}}},
	}}}}
}

// BindClaim writes into a claim that it has a volume.
func BindClaim(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) {
	c.Spec.VolumeName = v.Name
	c.Status.Phase, c.Status.AccessModes, c.Status.Capacity = corev1.ClaimBound, v.Spec.AccessModes, v.Spec.Capacity
}

// VolumeNode returns the node that a volume is on, empty if it is on none alone.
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
