package ingress

import (
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// AnnotationClass is the deprecated form of an Ingress's spec.ingressClassName.
const AnnotationClass = "kubernetes.io/ingress.class"

// IngressClassKind describes IngressClasses.
func IngressClassKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "IngressClass", APIVersion: "networking.k8s.io/v1", Plural: "ingressclasses", Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: []schema.Rule{schema.Accept(
			"spec.controller", "spec.parameters.apiGroup", "spec.parameters.kind", "spec.parameters.name",
			"spec.parameters.scope", "spec.parameters.namespace",
		)},
	}, kind.Parts[networkingv1.IngressClass]{
		Columns: classColumns, Validate: validateClass,
		Spec: func(c *networkingv1.IngressClass) any { return &c.Spec },
		Default: func(c *networkingv1.IngressClass) {
			if c.Spec.Parameters != nil {
				schema.SetDefault(&c.Spec.Parameters.Scope, networkingv1.IngressClassParametersReferenceScopeCluster)
			}
		},
		Immutable: func(next, old *networkingv1.IngressClass, p *schema.Problems) {
			if next.Spec.Controller != old.Spec.Controller {
				p.Hint("spec.controller", "delete the IngressClass and create it again", "cannot be changed from %s", old.Spec.Controller)
			}
		},
	})
}

var classColumns = []kind.ColumnOf[networkingv1.IngressClass]{
	kind.NameColumn[networkingv1.IngressClass](),
	{Name: "Controller", Cell: func(c *networkingv1.IngressClass, _ *kind.TableOptions) string { return c.Spec.Controller }},
	{Name: "Parameters", Cell: func(c *networkingv1.IngressClass, _ *kind.TableOptions) string {
		ref := c.Spec.Parameters
		switch {
		case ref == nil:
			return kind.None
		case ref.APIGroup != nil:
			return kind.OneLine(ref.Kind + "." + *ref.APIGroup + "/" + ref.Name)
		}
		return kind.OneLine(ref.Kind + "/" + ref.Name)
	}},
	kind.AgeColumn[networkingv1.IngressClass](),
}

// maxController is the maximum length of a controller's name, as in Kubernetes.
const maxController = 250

func validateClass(p *schema.Problems, c *networkingv1.IngressClass) {
	const hint = "use " + Controller + " for the built-in router"
	switch name := c.Spec.Controller; {
	case name == "":
		p.Hint("spec.controller", hint, "is required")
	case len(name) > maxController:
		p.Add("spec.controller", "must be at most %d characters", maxController)
	case len(validation.IsDomainPrefixedPath(field.NewPath("controller"), name)) > 0:
		p.Hint("spec.controller", hint, "%q: must be a domain followed by a path", schema.Clip(name))
	case name != Controller && strings.HasPrefix(name, "skein.dev/"):
		p.Hint("spec.controller", hint, "%q: unknown skein.dev controller", schema.Clip(name))
	}
	ref := c.Spec.Parameters
	if ref == nil {
		return
	}
	if c.Spec.Controller == Controller {
		p.Hint("spec.parameters", "configure the router with the Router object", "is not supported by "+Controller)
	}
	if ref.Kind == "" {
		p.Add("spec.parameters.kind", "is required")
	}
	if ref.Name == "" {
		p.Add("spec.parameters.name", "is required")
	}
	if ref.APIGroup != nil {
		p.Each("spec.parameters.apiGroup", *ref.APIGroup, validation.IsDNS1123Subdomain(*ref.APIGroup))
	}
	const cluster, namespace = networkingv1.IngressClassParametersReferenceScopeCluster, networkingv1.IngressClassParametersReferenceScopeNamespace
	scope := cluster
	if ref.Scope != nil {
		scope = *ref.Scope
	}
	p.OneOf("spec.parameters.scope", scope, cluster, namespace)
	switch {
	case scope == namespace && ref.Namespace == nil:
		p.Add("spec.parameters.namespace", "is required when scope is Namespace")
	case scope == cluster && ref.Namespace != nil:
		p.Add("spec.parameters.namespace", "must not be set when scope is Cluster")
	case ref.Namespace != nil:
		p.Each("spec.parameters.namespace", *ref.Namespace, validation.IsDNS1123Label(*ref.Namespace))
	}
}

// ClassName returns the class that an Ingress names in its spec or annotation, or "".
func ClassName(ing *networkingv1.Ingress) string {
	if name := ing.Spec.IngressClassName; name != nil && *name != "" {
		return *name
	}
	return ing.Annotations[AnnotationClass]
}
