package podspec

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Ignored holds the fields of a Pod template that have no effect on its Pods, and that releases
// before 0.4.0 dropped. An unchanged file therefore adds them to a template that such a
// release stored. They are not part of the template's hash, and they are never immutable.
type Ignored struct {
	Meta             metav1.ObjectMeta
	Priority         *int32
	PreemptionPolicy *corev1.PreemptionPolicy
	ClaimLimits      map[string]corev1.ResourceList // by the name of the ephemeral volume
	// ResizePolicies, by container name, have no effect until a Pod is resized.
	ResizePolicies map[string][]corev1.ContainerResizePolicy
}

// IgnoredOf returns the ignored fields of a template. meta is nil for the spec of a Pod, whose
// metadata and priority are in effect. The result shares memory with the arguments.
func IgnoredOf(meta *metav1.ObjectMeta, s *corev1.PodSpec) Ignored {
	var out Ignored
	if meta != nil {
		out = Ignored{Meta: withEffective(*meta, &metav1.ObjectMeta{}), Priority: s.Priority, PreemptionPolicy: s.PreemptionPolicy}
	}
	EachContainer(s, func(c *corev1.Container) {
		if len(c.ResizePolicy) > 0 {
			if out.ResizePolicies == nil {
				out.ResizePolicies = map[string][]corev1.ContainerResizePolicy{}
			}
			out.ResizePolicies[c.Name] = c.ResizePolicy
		}
	})
	for i := range s.Volumes {
		if claim := ephemeralClaim(&s.Volumes[i]); claim != nil && len(claim.Spec.Resources.Limits) > 0 {
			if out.ClaimLimits == nil {
				out.ClaimLimits = map[string]corev1.ResourceList{}
			}
			out.ClaimLimits[s.Volumes[i].Name] = claim.Spec.Resources.Limits
		}
	}
	return out
}

// Set replaces the ignored fields of a template. meta is nil for the spec of a Pod. Set does not
// modify the memory that the fields refer to, so the arguments may be shallow copies.
func (g *Ignored) Set(meta *metav1.ObjectMeta, s *corev1.PodSpec) {
	if meta != nil {
		*meta = withEffective(g.Meta, meta)
		s.Priority = g.Priority
		s.PreemptionPolicy = g.PreemptionPolicy
	}
	hasPolicy := func(c corev1.Container) bool { return len(c.ResizePolicy) > 0 }
	if len(g.ResizePolicies) > 0 || slices.ContainsFunc(s.InitContainers, hasPolicy) || slices.ContainsFunc(s.Containers, hasPolicy) {
		s.InitContainers = slices.Clone(s.InitContainers)
		s.Containers = slices.Clone(s.Containers)
		EachContainer(s, func(c *corev1.Container) { c.ResizePolicy = g.ResizePolicies[c.Name] })
	}
	if !slices.ContainsFunc(s.Volumes, func(v corev1.Volume) bool { return v.Ephemeral != nil }) {
		return
	}
	s.Volumes = slices.Clone(s.Volumes)
	for i := range s.Volumes {
		if v := &s.Volumes[i]; ephemeralClaim(v) != nil {
			v.Ephemeral = v.Ephemeral.DeepCopy()
			ephemeralClaim(v).Spec.Resources.Limits = g.ClaimLimits[v.Name]
		}
	}
}

// ClearIgnored is like [Ignored.Set] with the zero value.
func ClearIgnored(meta *metav1.ObjectMeta, s *corev1.PodSpec) { new(Ignored).Set(meta, s) }

// withEffective returns meta with the fields of from that are part of a template's hash.
func withEffective(meta metav1.ObjectMeta, from *metav1.ObjectMeta) metav1.ObjectMeta {
	meta.Name = from.Name
	meta.CreationTimestamp = from.CreationTimestamp
	meta.Labels = from.Labels
	meta.Annotations = from.Annotations
	meta.Finalizers = from.Finalizers
	return meta
}

func ephemeralClaim(v *corev1.Volume) *corev1.PersistentVolumeClaimTemplate {
	if v.Ephemeral == nil {
		return nil
	}
	return v.Ephemeral.VolumeClaimTemplate
}

// FromTemplate turns a copy of a template's spec into the spec of a new Pod. Only a PriorityClass
// can give the Pod a priority.
func FromTemplate(s *corev1.PodSpec) {
	s.Priority = nil
	s.PreemptionPolicy = nil
	DefaultNewPod(s)
}
