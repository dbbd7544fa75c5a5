package object

import (
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gvk "k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
)

// standardFinalizers are the finalizers that need no domain.
var standardFinalizers = []string{"kubernetes", metav1.FinalizerOrphanDependents, metav1.FinalizerDeleteDependents}

func validateFinalizers(p *schema.Problems, finalizers []string) {
	for i, name := range finalizers {
		path := schema.Indexed("metadata.finalizers", i)
		problems := validation.IsQualifiedName(name)
		p.Each(path, name, problems)
		if len(problems) == 0 && !strings.Contains(name, "/") && !slices.Contains(standardFinalizers, name) {
			p.Hint(path, "add your domain, as in example.com/"+name, "%q: must be a standard finalizer or a fully qualified name", name)
		}
	}
	if slices.Contains(finalizers, metav1.FinalizerOrphanDependents) && slices.Contains(finalizers, metav1.FinalizerDeleteDependents) {
		p.Add("metadata.finalizers", "%s and %s cannot both be set", metav1.FinalizerOrphanDependents, metav1.FinalizerDeleteDependents)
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

func validateOwners(p *schema.Problems, owners []metav1.OwnerReference) {
	controlled := false
	for i, ref := range owners {
		path := schema.Indexed("metadata.ownerReferences", i)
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
