package apps

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

var claimTemplateRules = slices.Concat(
	schema.Within("spec.volumeClaimTemplates.spec", podspec.ClaimFields),
	schema.Within("spec.volumeClaimTemplates", []schema.Rule{
		schema.Accept("apiVersion", "kind", "metadata.name", "metadata.labels", "metadata.annotations"),
		schema.ClusterSets("metadata.creationTimestamp", "metadata.namespace", "status"),
		schema.Refuse("a template takes a name, labels and annotations", "metadata.generateName", "metadata.selfLink",
			"metadata.uid", "metadata.resourceVersion", "metadata.generation", "metadata.deletionTimestamp", "metadata.deletionGracePeriodSeconds",
			"metadata.ownerReferences", "metadata.finalizers", "metadata.managedFields"),
	}),
)

// ClaimName is what the claim of a Pod of a StatefulSet is called.
func ClaimName(template, pod string) string { return template + "-" + pod }

// WithClaims returns what a Pod of a StatefulSet is made of: the template, with a volume for each
// claim that the Pod gets. A volume of the template of that name gives way to it.
func WithClaims(s *appsv1.StatefulSet, template *corev1.PodSpec, pod string) *corev1.PodSpec {
	claims := s.Spec.VolumeClaimTemplates
	if len(claims) == 0 {
		return template
	}
	out := *template
	out.Volumes = slices.DeleteFunc(slices.Clone(out.Volumes), func(v corev1.Volume) bool { return claimTemplate(s, v.Name) != nil })
	for i := range claims {
		out.Volumes = append(out.Volumes, corev1.Volume{Name: claims[i].Name, VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: ClaimName(claims[i].Name, pod)},
		}})
	}
	return &out
}

func claimTemplate(s *appsv1.StatefulSet, name string) *corev1.PersistentVolumeClaim {
	for i := range s.Spec.VolumeClaimTemplates {
		if s.Spec.VolumeClaimTemplates[i].Name == name {
			return &s.Spec.VolumeClaimTemplates[i]
		}
	}
	return nil
}

func validateClaimTemplates(p *schema.Problems, s *appsv1.StatefulSet) {
	seen := map[string]bool{}
	for i := range s.Spec.VolumeClaimTemplates {
		c, at := &s.Spec.VolumeClaimTemplates[i], schema.Indexed("spec.volumeClaimTemplates", i)
		p.Each(at+".metadata.name", c.Name, validation.IsDNS1123Label(c.Name))
		if seen[c.Name] {
			p.Add(at+".metadata.name", "%q is there twice", schema.Clip(c.Name))
		}
		seen[c.Name] = true
		p.Labels(c.Labels, at+".metadata.labels")
		for _, key := range storage.VolumeSettings {
			if value, given := c.Annotations[key]; given {
				if err := storage.CheckVolumeSetting(key, value); err != nil {
					p.Add(schema.Keyed(at+".metadata.annotations", key), "%q: %v", schema.Clip(value), err)
				}
			}
		}
		for _, key := range backup.Settings {
			if value, given := c.Annotations[key]; given {
				if err := backup.Check(key, value); err != nil {
					p.Add(schema.Keyed(at+".metadata.annotations", key), "%q: %v", schema.Clip(value), err)
				}
			}
		}
		podspec.ValidateClaimSpec(p, &c.Spec, at+".spec")
	}
}

// immutableClaimTemplates lets a template ask for more storage, and for nothing else: the claims
// that are there grow with it.
func immutableClaimTemplates(next, old *appsv1.StatefulSet, p *schema.Problems) {
	const hint = "delete the StatefulSet, whose claims and data stay, and apply it again"
	if len(next.Spec.VolumeClaimTemplates) != len(old.Spec.VolumeClaimTemplates) {
		p.Hint("spec.volumeClaimTemplates", hint, "none can be added or removed")
		return
	}
	for i := range next.Spec.VolumeClaimTemplates {
		is, at := next.Spec.VolumeClaimTemplates[i].DeepCopy(), schema.Indexed("spec.volumeClaimTemplates", i)
		was := claimTemplate(old, is.Name)
		if was == nil {
			p.Hint(at+".metadata.name", hint, "cannot be changed")
			continue
		}
		size, had := is.Spec.Resources.Requests[corev1.ResourceStorage], was.Spec.Resources.Requests[corev1.ResourceStorage]
		if size.Cmp(had) < 0 {
			p.Hint(at+".spec.resources.requests.storage", "a claim can only grow", "%s is less than %s", size.String(), had.String())
		}
		is.Spec.Resources = was.Spec.Resources
		if !schema.SameJSON(is.Spec, was.Spec) {
			p.Hint(at+".spec", hint, "cannot be changed, but for resources.requests.storage, which may grow")
		}
	}
}
