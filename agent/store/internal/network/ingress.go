package network

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// Resolver returns a Resolver for the stored objects, in which the IngressClasses and the Router in
// set replace their stored versions.
func (ru *Rules) Resolver(set []manifest.Manifest) *sites.Resolver {
	var settings []object.Object
	for i := range set {
		if name := set[i].Kind.Name; name == object.KindIngressClass || name == object.KindRouter {
			settings = append(settings, set[i].Object)
		}
	}
	return sites.New(ru.Rows(), ru.Sealer, ru.Now()).Assume(settings...)
}

// CheckIngress calls admitIngress. It also sets the default class on a new Ingress that has no
// class.
//
// A lenient manifest is accepted despite errors, and the router responds to its rules with status
// 503. Skipping the manifest instead could let another Ingress serve its paths.
func (ru *Rules) CheckIngress(w *request.Write) error {
	ing := w.Next.(*networkingv1.Ingress)
	set := w.Set
	if set.Resolver == nil {
		set.Resolver = ru.Resolver(set.Manifests)
	}
	if name := set.Resolver.DefaultClass(); name != "" && w.Before == nil && ingress.ClassName(ing) == "" {
		ing.Spec.IngressClassName = &name
	}
	m := w.Manifest
	if m == nil {
		m = &manifest.Manifest{Object: ing}
	}
	if errs := ru.admitIngress(set.Resolver, ing); len(errs) > 0 && !m.Lenient {
		return m.RejectAll(errs)
	}
	return nil
}

// admitIngress records the host claims of an Ingress, and returns the errors for which
// the Ingress must be rejected. Errors that the stored Ingress already has do not block other
// changes.
func (ru *Rules) admitIngress(r *sites.Resolver, ing *networkingv1.Ingress) []schema.Problem {
	r.RecordClaims(ing, ru.Now())
	if !r.Accepts(ing) {
		return nil
	}
	errs := ingress.Errors(ing)
	if old, _ := r.Ingress(object.KeyOf(ing)); old != nil && r.Accepts(old) {
		known := ingress.Errors(old)
		errs = slices.DeleteFunc(errs, func(p schema.Problem) bool { return slices.Contains(known, p) })
	}
	return errs
}

// WarnIngresses adds the warnings about the Ingresses, IngressClasses and Router of a set.
func (ru *Rules) WarnIngresses(set *request.Set) {
	for i, warnings := range ru.ingressWarnings(set.Out.Objects...) {
		set.Out.Results[i].Warnings = append(set.Out.Results[i].Warnings, warnings...)
	}
}

// ingressWarnings returns the warnings for each of the objects that are about to be written.
func (ru *Rules) ingressWarnings(objects ...object.Object) [][]string {
	out := make([][]string, len(objects))
	newPolicy := map[string]bool{} // by namespace
	for _, obj := range objects {
		if _, ok := obj.(*networkingv1.NetworkPolicy); ok {
			newPolicy[obj.GetNamespace()] = true
		}
	}
	var r *sites.Resolver
	for i, obj := range objects {
		if router, ok := obj.(*ingress.Router); ok {
			out[i] = ru.directoryWarnings(router.Spec.ACME.Directory)
		}
		key := object.KeyOf(obj)
		if key.Kind != object.KindIngress && key.Kind != object.KindIngressClass {
			continue
		}
		if r == nil {
			r = sites.New(ru.Rows(), ru.Sealer, ru.Now()).Assume(objects...)
		}
		if class, ok := obj.(*networkingv1.IngressClass); ok {
			out[i] = ru.classWarnings(r, class)
			continue
		}
		check := func(key state.Key) sites.Report { return r.Diagnose(key, ru.Ranges) }
		if newPolicy[key.Namespace] { // the new NetworkPolicy is not resolved yet, and may allow the router's traffic
			check = r.Check
		}
		for _, issue := range check(key).Issues {
			out[i] = append(out[i], "ingress/"+key.Name+": "+issue.Message)
		}
	}
	return out
}

// classWarnings warns about the Ingresses that the router stops serving because of an IngressClass.
// The resolver after already includes the class.
func (ru *Rules) classWarnings(after *sites.Resolver, class *networkingv1.IngressClass) (out []string) {
	if class.Spec.Controller == ingress.Controller {
		return nil
	}
	prefix := "ingressclass/" + class.Name + ": "
	var lost []string
	before := ru.Resolver(nil)
	for _, row := range ru.Rows().List(object.KindIngress, "", "") {
		if ing, _ := before.Ingress(row.Key); ing != nil && ingress.ClassName(ing) == class.Name && before.Accepts(ing) {
			lost = append(lost, ing.Namespace+"/"+ing.Name)
		}
	}
	if len(lost) > 0 {
		out = append(out, fmt.Sprintf("%sthe router stops serving the Ingresses of this class (%s), because the class belongs to "+
			"the controller %s; delete the IngressClass to serve them again", prefix, kind.ClipTo(strings.Join(lost, ", "), 200), class.Spec.Controller))
	}
	if after.DefaultClass() == class.Name {
		out = append(out, prefix+"this is the default class, so the router will not serve new Ingresses that do not specify a class")
	}
	return out
}

// directoryWarnings describes what a change of the Router's ACME directory does to the certificates
// that clients trust.
func (ru *Rules) directoryWarnings(directory string) []string {
	if directory == ru.Resolver(nil).Router().ACME.Directory {
		return nil
	}
	var hosts []string
	for _, row := range ru.Rows().List(object.KindTLSCertificate, "", "") {
		c, err := object.Decode[ingress.TLSCertificate](row)
		if err == nil && !c.Spec.Unused && c.ValidFromProduction(ru.Now()) && c.Status.Directory != cmp.Or(directory, ingress.LetsEncrypt) {
			hosts = append(hosts, c.Spec.Host)
		}
	}
	if len(hosts) == 0 {
		return nil
	}
	const prefix = "router/" + ingress.RouterName + ": "
	certificates := fmt.Sprintf("%s (%s)", kind.Count(len(hosts), "valid certificate"), kind.ClipTo(strings.Join(hosts, ", "), 200))
	if ingress.IsStaging(directory) {
		return []string{prefix + "clients do not trust a staging CA, so the router keeps " + certificates +
			"; renewals require switching back to the production CA"}
	}
	return []string{prefix + "changing the CA replaces " + certificates + " at once; clients that do not trust the new CA will reject these hosts"}
}
