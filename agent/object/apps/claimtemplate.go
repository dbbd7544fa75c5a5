package apps

import (
	"fmt"
	"slices"
	"time"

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
		schema.Accept("apiVersion", "kind", "metadata.name", "metadata.labels", "metadata.annotations", "metadata.finalizers"),
		schema.Accept("metadata.ownerReferences.apiVersion", "metadata.ownerReferences.kind", "metadata.ownerReferences.name", "metadata.ownerReferences.uid",
			"metadata.ownerReferences.controller", "metadata.ownerReferences.blockOwnerDeletion"),
		schema.ClusterSets("metadata.creationTimestamp", "metadata.namespace", "status"),
		schema.Ignore("the cluster sets this field on each claim", "metadata.generateName", "metadata.selfLink",
			"metadata.uid", "metadata.resourceVersion", "metadata.generation", "metadata.deletionTimestamp", "metadata.deletionGracePeriodSeconds",
			"metadata.managedFields"),
	}),
)

// ClaimName returns the name of the claim that is created from a claim template for a StatefulSet
// Pod.
func ClaimName(template, pod string) string { return template + "-" + pod }

// WithClaims returns the spec of a StatefulSet Pod: the template plus one volume per claim
// template. A claim's volume replaces a template volume with the same name.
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
		c := &s.Spec.VolumeClaimTemplates[i]
		path := schema.Indexed("spec.volumeClaimTemplates", i)
		p.Each(path+".metadata.name", c.Name, validation.IsDNS1123Label(c.Name))
		if seen[c.Name] {
			p.Add(path+".metadata.name", "duplicate name %q", schema.Clip(c.Name))
		}
		seen[c.Name] = true
		p.Labels(c.Labels, path+".metadata.labels")
		for _, key := range storage.VolumeSettings {
			if value, ok := c.Annotations[key]; ok {
				if err := storage.CheckVolumeSetting(key, value); err != nil {
					p.Add(schema.Keyed(path+".metadata.annotations", key), "%q: %v", schema.Clip(value), err)
				}
			}
		}
		for _, key := range backup.Settings {
			if value, ok := c.Annotations[key]; ok {
				if err := backup.Check(key, value); err != nil {
					p.Add(schema.Keyed(path+".metadata.annotations", key), "%q: %v", schema.Clip(value), err)
				}
			}
		}
		podspec.ValidateClaimSpec(p, &c.Spec, path+".spec")
	}
}

// immutableClaimTemplates allows only one change to a claim template: its storage request. A larger
// request expands the existing claims. A smaller one leaves them as they are, so that a tool can roll
// back the update that expanded them.
func immutableClaimTemplates(next, old *appsv1.StatefulSet, p *schema.Problems) {
	const hint = "delete the StatefulSet and apply it again; its claims and data are kept"
	if len(next.Spec.VolumeClaimTemplates) != len(old.Spec.VolumeClaimTemplates) {
		p.Hint("spec.volumeClaimTemplates", hint, "templates cannot be added or removed")
		return
	}
	for i := range next.Spec.VolumeClaimTemplates {
		nextClaim := next.Spec.VolumeClaimTemplates[i].DeepCopy()
		path := schema.Indexed("spec.volumeClaimTemplates", i)
		oldClaim := claimTemplate(old, nextClaim.Name)
		if oldClaim == nil {
			p.Hint(path+".metadata.name", hint, "cannot be changed")
			continue
		}
		nextClaim.Spec.Resources = oldClaim.Spec.Resources
		if !schema.SameJSON(nextClaim.Spec, oldClaim.Spec) {
			p.Hint(path+".spec", hint, "cannot be changed, except for resources.requests.storage")
		}
	}
}

// warnSmallerClaimTemplates warns that a lower storage request does not shrink the existing claims.
func warnSmallerClaimTemplates(next, old *appsv1.StatefulSet, _ time.Time) (warnings []string, _ error) {
	for i := range next.Spec.VolumeClaimTemplates {
		claim := &next.Spec.VolumeClaimTemplates[i]
		before := claimTemplate(old, claim.Name)
		size := claim.Spec.Resources.Requests.Storage()
		if before != nil && size.Cmp(*before.Spec.Resources.Requests.Storage()) < 0 {
			warnings = append(warnings, fmt.Sprintf("statefulset/%s: the existing claims of template %q keep their size; only new claims request %s", next.Name, claim.Name, size))
		}
	}
	return warnings, nil
}
