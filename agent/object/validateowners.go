package object

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gvk "k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
)

// standardFinalizers are the finalizers that need no domain.
var standardFinalizers = []string{"kubernetes", metav1.FinalizerOrphanDependents, metav1.FinalizerDeleteDependents}

// validateLifecycle validates the finalizers and owners of an object and of its claim templates.
func validateLifecycle(p *schema.Problems, obj Object) {
	validateFinalizers(p, obj.GetFinalizers(), "metadata.finalizers")
	validateOwners(p, obj.GetOwnerReferences(), "metadata.ownerReferences")
	if set, ok := obj.(*appsv1.StatefulSet); ok {
		for i := range set.Spec.VolumeClaimTemplates {
			claim := &set.Spec.VolumeClaimTemplates[i]
			path := schema.Indexed("spec.volumeClaimTemplates", i)
			validateFinalizers(p, claim.Finalizers, path+".metadata.finalizers")
			validateOwners(p, claim.OwnerReferences, path+".metadata.ownerReferences")
		}
	}
}

func validateFinalizers(p *schema.Problems, finalizers []string, at string) {
	for i, name := range finalizers {
		path := schema.Indexed(at, i)
		problems := validation.IsQualifiedName(name)
		p.Each(path, name, problems)
		if len(problems) == 0 && !strings.Contains(name, "/") && !slices.Contains(standardFinalizers, name) {
			p.Hint(path, "add your domain, as in example.com/"+name, "%q: must be a standard finalizer or a fully qualified name", name)
		}
	}
	if slices.Contains(finalizers, metav1.FinalizerOrphanDependents) && slices.Contains(finalizers, metav1.FinalizerDeleteDependents) {
		p.Add(at, "%s and %s cannot both be set", metav1.FinalizerOrphanDependents, metav1.FinalizerDeleteDependents)
	}
}

func validateNoNewFinalizers(p *schema.Problems, next, old Object) {
	if next.GetDeletionTimestamp() == nil {
		return
	}
	existing := make(map[string]bool)
	for _, name := range old.GetFinalizers() {
		existing[name] = true
	}
	for _, name := range next.GetFinalizers() {
		if !existing[name] {
			p.Add("metadata.finalizers", "%q: no finalizers can be added while the object is being deleted", schema.Clip(name))
		}
	}
}

func validateOwners(p *schema.Problems, owners []metav1.OwnerReference, at string) {
	controlled := false
	for i, ref := range owners {
		path := schema.Indexed(at, i)
		if version, err := gvk.ParseGroupVersion(ref.APIVersion); err != nil || version.Version == "" {
			p.Add(path+".apiVersion", "%q: must be VERSION or GROUP/VERSION", schema.Clip(ref.APIVersion))
		}
		for _, field := range [][2]string{{"kind", ref.Kind}, {"name", ref.Name}, {"uid", string(ref.UID)}} {
			if field[1] == "" {
				p.Add(schema.Dotted(path, field[0]), "is required")
			}
		}
		if ref.APIVersion == "v1" && ref.Kind == KindEvent {
			p.Add(path+".kind", "an Event cannot be an owner")
		}
		if ref.Controller != nil && *ref.Controller {
			if controlled {
				p.Add(path+".controller", "only one owner can be the controller")
			}
			controlled = true
		}
	}
}
