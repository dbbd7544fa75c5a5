package core

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// AnnotationVolumes tells a Pod's node which volumes the Pod's claims are bound to. It is written
// when the Pod is bound.
const AnnotationVolumes = "skein.dev/volumes"

// ClaimOf returns the name of the claim behind a Pod volume, or "" if there is none.
func ClaimOf(p *corev1.Pod, v *corev1.Volume) string {
	switch {
	case v.PersistentVolumeClaim != nil:
		return v.PersistentVolumeClaim.ClaimName
	case v.Ephemeral != nil:
		return p.Name + "-" + v.Name
	}
	return ""
}

// Claims returns the claims that a Pod uses, including ephemeral ones.
func Claims(p *corev1.Pod) []string {
	out := podspec.Claims(&p.Spec)
	for i := range p.Spec.Volumes {
		if v := &p.Spec.Volumes[i]; v.Ephemeral != nil {
			out = append(out, ClaimOf(p, v))
		}
	}
	return out
}

// IsEphemeralClaim reports whether a claim is owned by a Pod and is deleted with it.
func IsEphemeralClaim(c *corev1.PersistentVolumeClaim) bool {
	owner := kind.BuiltinController(c)
	return owner != nil && owner.Kind == "Pod"
}

// DeletedWithPod reports whether a claim is the ephemeral volume of a Pod and has no other owner.
// Its data is then deleted with the Pod, without a retention period.
func DeletedWithPod(c *corev1.PersistentVolumeClaim) bool {
	return IsEphemeralClaim(c) && len(c.OwnerReferences) == 1 && strings.HasPrefix(c.Name, c.OwnerReferences[0].Name+"-")
}

// A PodVolume is the volume that one of a Pod's claims is bound to.
type PodVolume struct {
	ID string `json:"id"` // ID of a managed volume, or name of a manually created one
	// New is true until a container has been started with the volume. While it is true, the node
	// creates the volume.
	New bool `json:"new,omitempty"`
	// Generation is the volume's generation when the Pod was scheduled. The node never mounts data
	// from an earlier generation. The field is 0 if the Pod was scheduled by a build of stored
	// format 5, in which volumes never move to another node.
	Generation int64 `json:"generation,omitempty"`
	// Quarantined names the quarantined data from which the volume resumes. The Pod's node kept
	// that data from an earlier generation of the volume.
	Quarantined string `json:"aside,omitempty"`
	// Leased makes the Pod run under a lease, because the volume may fail over to its replica if
	// the node is lost.
	Leased bool `json:"leased,omitempty"`
	// Late is true if Leased was set after the Pod was scheduled. The Pod may then be running
	// without a lease until its node sets the condition PodLeased.
	Late bool `json:"late,omitempty"`
	// Mirrored is true for a mirrored volume. The Pod then runs under the leases of its mirrors.
	Mirrored bool `json:"mirrored,omitempty"`
	// Manual locates the data of a manually created volume. It is nil for volumes that skein
	// manages.
	Manual *ManualVolume `json:"manual,omitempty"`
}

// A ManualVolume is a directory on the Pod's node or an NFS export.
type ManualVolume struct {
	Path     string              `json:"path"`
	Type     corev1.HostPathType `json:"type,omitempty"`
	Grouped  bool                `json:"grouped,omitempty"` // apply the Pod's fsGroup
	Server   string              `json:"server,omitempty"`  // NFS only
	Options  []string            `json:"options,omitempty"` // NFS only
	ReadOnly bool                `json:"readOnly,omitempty"`
}

// PodVolumes holds the volumes that a Pod's claims are bound to, by claim name.
type PodVolumes map[string]PodVolume

// PodVolumesOf returns the volumes of the Pod with the given annotations. A Pod that has not been
// scheduled has none.
func PodVolumesOf(annotations map[string]string) (volumes PodVolumes) {
	if text := annotations[AnnotationVolumes]; text != "" && json.Unmarshal([]byte(text), &volumes) != nil {
		return nil // unreachable: only SetPodVolumes writes the annotation
	}
	return volumes
}

// Any reports whether match returns true for any of the volumes.
func (volumes PodVolumes) Any(match func(PodVolume) bool) bool {
	for _, v := range volumes {
		if match(v) {
			return true
		}
	}
	return false
}

// HasLeasedVolume reports whether annotations belong to a Pod that has a leased volume.
func HasLeasedVolume(annotations map[string]string) bool {
	return PodVolumesOf(annotations).Any(func(v PodVolume) bool { return v.Leased })
}

// PodLeased is the condition with which a node confirms that it enforces a lease that was requested
// after the Pod was scheduled.
const PodLeased corev1.PodConditionType = "skein.dev/Leased"

// HasLateLease reports whether annotations belong to a Pod that was scheduled without a leased
// volume, and has one now.
func HasLateLease(annotations map[string]string) bool {
	return PodVolumesOf(annotations).Any(func(v PodVolume) bool { return v.Late })
}

// Fenced reports whether a Pod has a leased volume, and is certain to stop when its lease expires.
func Fenced(p *corev1.Pod) bool {
	return HasLeasedVolume(p.Annotations) && (!HasLateLease(p.Annotations) || PodCondition(p, PodLeased).Status == corev1.ConditionTrue)
}

// SetPodVolumes stores a Pod's volumes.
func SetPodVolumes(p *corev1.Pod, volumes PodVolumes) error {
	body, err := json.Marshal(volumes)
	if err != nil {
		return err
	}
	if p.Annotations == nil {
		p.Annotations = map[string]string{}
	}
	p.Annotations[AnnotationVolumes] = string(body)
	return nil
}

// PodVolumeOf returns the volume that one of a Pod's claims is bound to.
func PodVolumeOf(p *corev1.Pod, claim string) (PodVolume, error) {
	v, ok := PodVolumesOf(p.Annotations)[claim]
	if !ok {
		return v, fmt.Errorf("persistentvolumeclaim %s was not bound when the Pod was scheduled", claim)
	}
	return v, nil
}

// UsesVolume reports whether one of a Pod's claims is bound to the volume with the given ID.
func UsesVolume(p *corev1.Pod, id string) bool {
	return PodVolumesOf(p.Annotations).Any(func(v PodVolume) bool { return v.ID == id })
}

// Started reports whether any of a Pod's containers has ever started, according to its status.
func Started(p *corev1.Pod) bool {
	return anyStarted(p, func(string) bool { return true })
}

// StartedWith reports whether any container that mounts the claim has ever started, according to
// the Pod's status. Init containers that do not mount it may have run earlier.
func StartedWith(p *corev1.Pod, claim string) bool {
	volumes := map[string]bool{}
	for i := range p.Spec.Volumes {
		if v := &p.Spec.Volumes[i]; ClaimOf(p, v) == claim {
			volumes[v.Name] = true
		}
	}
	mounts := map[string]bool{} // by container name
	for _, list := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
		for i := range list {
			mounts[list[i].Name] = slices.ContainsFunc(list[i].VolumeMounts, func(m corev1.VolumeMount) bool { return volumes[m.Name] })
		}
	}
	return anyStarted(p, func(container string) bool { return mounts[container] })
}

// anyStarted reports whether any container selected by match has ever started.
func anyStarted(p *corev1.Pod, match func(name string) bool) bool {
	for _, list := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses} {
		for i := range list {
			if s := &list[i]; match(s.Name) && (s.State.Running != nil || s.State.Terminated != nil || s.LastTerminationState.Terminated != nil || s.RestartCount > 0) {
				return true
			}
		}
	}
	return false
}
