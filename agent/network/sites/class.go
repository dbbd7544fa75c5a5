package sites

import (
	"cmp"
	"fmt"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/schema"
)

// commonClasses are the classes that the router serves unless an IngressClass assigns them to
// another controller. Class names that suggest a private network are deliberately left out.
var commonClasses = []string{
	"", "none", "default", "public", "skein", "nginx", "ingress-nginx", "nginx-ingress", "traefik", "haproxy", "contour", "kong",
	"caddy", "cilium", "apisix",
}

func (r *Resolver) allClasses() map[string]*networkingv1.IngressClass {
	if r.classes != nil {
		return r.classes
	}
	r.classes = map[string]*networkingv1.IngressClass{}
	for _, row := range r.store.List(object.KindIngressClass, "", "") {
		if c := get[networkingv1.IngressClass](r, row.Key); c != nil {
			r.classes[c.Name] = c
		}
	}
	for _, obj := range r.pending {
		if c, ok := obj.(*networkingv1.IngressClass); ok {
			r.classes[c.Name] = c
		}
	}
	return r.classes
}

// Accepts reports whether an Ingress is of a class that the router serves.
func (r *Resolver) Accepts(ing *networkingv1.Ingress) bool {
	name := ingress.ClassName(ing)
	if c := r.allClasses()[name]; c != nil {
		return c.Spec.Controller == ingress.Controller
	}
	return slices.Contains(commonClasses, name)
}

// DefaultClass returns the class for new Ingresses that specify none, or "". As in Kubernetes, this
// is the newest IngressClass that is marked as the default.
func (r *Resolver) DefaultClass() string {
	var defaults []*networkingv1.IngressClass
	for _, c := range r.allClasses() {
		if c.Annotations[networkingv1.AnnotationIsDefaultIngressClass] == "true" {
			defaults = append(defaults, c)
		}
	}
	if len(defaults) == 0 {
		return ""
	}
	created := func(c *networkingv1.IngressClass) int64 {
		if c.CreationTimestamp.IsZero() { // it is about to be created
			return never.Unix()
		}
		return c.CreationTimestamp.Unix()
	}
	return slices.MinFunc(defaults, func(a, b *networkingv1.IngressClass) int {
		return cmp.Or(cmp.Compare(created(b), created(a)), cmp.Compare(a.Name, b.Name))
	}).Name
}

// classIssue explains why the router does not accept an Ingress.
func (r *Resolver) classIssue(ing *networkingv1.Ingress) Issue {
	name := ingress.ClassName(ing)
	if c := r.allClasses()[name]; c != nil {
		return Issue{Note, ReasonOtherController, fmt.Sprintf(
			"the router does not serve this Ingress, because IngressClass %s belongs to the controller "+
				"%s; to use the router, set ingressClassName to skein or delete that IngressClass", name, c.Spec.Controller)}
	}
	return Issue{Problem, ReasonUnknownClass, fmt.Sprintf(
		"the router does not serve this Ingress, because the class %q is unknown; set "+
			"ingressClassName to skein, or create an IngressClass of that name with the controller %s", schema.Clip(name), ingress.Controller)}
}
