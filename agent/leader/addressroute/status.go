package addressroute

import (
	"context"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/network/addressprovider"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

// tidy resumes a pool on request and removes the routes that no longer apply. It reports whether it
// changed the pool.
func tidy(p *object.AddressPool) (changed bool) {
	if p.Annotations[networking.AnnotationResume] == "true" || p.Status.Paused && p.Spec.Provider == nil {
		delete(p.Annotations, networking.AnnotationResume)
		p.Status.Paused = false
		changed = true
	}
	before := len(p.Status.Routes)
	uses := p.RoutedUses()
	p.Status.Routes = slices.DeleteFunc(p.Status.Routes, func(r networking.AddressRoute) bool {
		return p.Status.Paused || !slices.ContainsFunc(uses, func(u object.AddressUse) bool { return u.Address == r.Address })
	})
	return changed || len(p.Status.Routes) != before
}

// nextRoute returns the route after a call that asked for node.
func nextRoute(r networking.AddressRoute, node string, result addressprovider.Result, failure error, now metav1.Time) networking.AddressRoute {
	if result.Listed {
		r.Unroutable = result.Unroutable
	}
	if result.Elsewhere && r.Node == node {
		r.Node = ""
		r.Since = metav1.Time{}
	}
	if failure != nil {
		r.Error = failure.Error()
		if r.FailingSince.IsZero() {
			r.FailingSince = now
		}
		return r
	}
	if r.Node != node {
		r.Node = node
		r.Since = now
	}
	r.Error = ""
	r.FailingSince = metav1.Time{}
	r.Refused = without(r.Refused, func(f networking.RouteRefusal) bool { return f.Node == node || now.Sub(f.At.Time) > refusalMemory })
	return r
}

// without returns a copy of list without the refusals that match.
func without(list []networking.RouteRefusal, matches func(networking.RouteRefusal) bool) (out []networking.RouteRefusal) {
	for _, f := range list {
		if !matches(f) {
			out = append(out, f)
		}
	}
	return out
}

// noteRefusal records in r that the provider refuses the worker's node, if it has done so for long
// enough, and reports whether it did. Package service then moves the address to another node. An
// address that already reaches its node stays there, whatever the provider answers.
func (w *worker) noteRefusal(r *networking.AddressRoute) bool {
	isNode := func(f networking.RouteRefusal) bool { return f.Node == w.use.Node }
	limit := firstRefusal
	if slices.ContainsFunc(r.Refused, isNode) {
		limit = laterRefusal
	}
	if w.refusedSince.IsZero() || w.Now().Sub(w.refusedSince) < limit || r.Node == w.use.Node {
		return false
	}

	r.Refused = append(without(r.Refused, isNode), networking.RouteRefusal{Node: w.use.Node, At: controller.Stamp(w.Now())})
	return true
}

// record stores the outcome of a call, and reports changes as Events.
func (w *worker) record(ctx context.Context, result addressprovider.Result, failure error) error {
	var pool *object.AddressPool
	var old, next networking.AddressRoute
	refused := false
	err := w.editPool(ctx, w.pool, func(p *object.AddressPool) bool {
		pool = nil
		if p.UID != w.uid || p.Spec.Provider == nil {
			return false
		}
		pool = p
		old = p.Route(w.use.Address)
		next = nextRoute(old, w.use.Node, result, failure, controller.Stamp(w.Now()))
		refused = w.noteRefusal(&next)
		p.Status.Routes = append(slices.DeleteFunc(p.Status.Routes, func(r networking.AddressRoute) bool { return r.Address == next.Address }), next)
		slices.SortFunc(p.Status.Routes, func(a, b networking.AddressRoute) int { return a.Address.Compare(b.Address) })
		return !reflect.DeepEqual(old, next)
	})
	if err != nil || pool == nil {
		return err
	}

	about := controller.AboutObject(pool)
	switch {
	case refused:
		w.refusedSince = w.Now()
		w.Events.Eventf(about, corev1.EventTypeWarning, "RouteRefused", "the provider does not route %s to %s, so other nodes are preferred: %v", next.Address, w.use.Node, failure)
	case failure != nil:
		if !w.failing || old.Node != next.Node {
			w.Events.Eventf(about, corev1.EventTypeWarning, "RouteFailed", "%s", pool.RouteProblem(w.use))
		}
	case old.Node == next.Node && result.Elsewhere:
		w.Events.Eventf(about, corev1.EventTypeWarning, "RouteCorrected", "%s was routed to another server, and has been routed to %s again", next.Address, next.Node)
	case old.Node != next.Node || old.Error != "":
		w.Events.Eventf(about, corev1.EventTypeNormal, "Routed", "the provider routes %s to %s", next.Address, next.Node)
	}
	w.failing = failure != nil
	return nil
}
