package ingress

import (
	"bytes"
	"context"
	"reflect"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Reasons for Normal Events. Package sites defines the reasons for Warning Events.
const (
	reasonServing  = "Serving"
	reasonResolved = "ProblemsResolved"
)

// A batch commits operations in transactions of a bounded size.
type batch struct {
	term *controller.Term
	ops  []*logv1.Op
}

func (b *batch) add(ctx context.Context, op *logv1.Op) error {
	b.ops = append(b.ops, op)
	if controller.Full(b.ops) {
		return b.flush(ctx)
	}
	return nil
}

func (b *batch) flush(ctx context.Context) error {
	_, err := b.term.Commit(ctx, b.ops)
	b.ops = nil
	return err
}

// A writtenSite is a stored Site together with its specification.
type writtenSite struct {
	row  *state.Row
	spec *ingress.SiteSpec
}

// writeSite creates, updates or deletes a Site. spec is nil if the Site should not exist.
func (c *Controller) writeSite(ctx context.Context, out *batch, name string, spec *ingress.SiteSpec) error {
	key := state.Key{Kind: object.KindSite, Name: name}
	row, exists := c.Store.Get(key)
	switch {
	case spec == nil && exists:
		return out.add(ctx, object.Remove(row, c.Now()))
	case spec == nil:
		return nil
	}
	if last := c.written[name]; exists && last.row == row && reflect.DeepEqual(last.spec, spec) {
		return nil
	}
	site := &ingress.Site{}
	var version uint64
	if exists {
		var err error
		if site, err = object.Decode[ingress.Site](row); err != nil {
			return err
		}
		version = row.Version
	} else {
		site.ObjectMeta = metav1.ObjectMeta{Name: key.Name, UID: types.UID(c.UID()), CreationTimestamp: controller.Stamp(c.Now())}
	}
	site.Spec = *spec
	op, err := object.Put(site, version)
	if err != nil {
		return err
	}
	if exists && bytes.Equal(op.GetPut().GetBody(), row.Body) {
		if slices.ContainsFunc(spec.Rules, func(r route.Rule) bool { return r.Kind != route.KindIngress }) {
			c.written[name] = writtenSite{row, spec}
		}
		return nil
	}
	return out.add(ctx, op)
}

// updateIngresses writes the status of Ingresses and records their Events. If the router has
// started or stopped serving an Ingress's class, it also updates that Ingress's host claims.
func (c *Controller) updateIngresses(ctx context.Context, keys []state.Key, addresses *sites.Addresses) error {
	var all []*networkingv1.Ingress
	for _, key := range keys {
		if ing, _ := c.resolver.Ingress(key); ing != nil {
			all = append(all, ing)
		} else {
			delete(c.reported, key)
		}
	}
	slices.SortFunc(all, func(a, b *networkingv1.Ingress) int { // this order decides between host claims that are not recorded yet
		if order := a.CreationTimestamp.Compare(b.CreationTimestamp.Time); order != 0 {
			return order
		}
		return object.KeyOf(a).Compare(object.KeyOf(b))
	})
	out := &batch{term: c.Term}
	now := c.Now()
	for i, ing := range all {
		report := c.resolver.Check(object.KeyOf(ing))
		c.reported[object.KeyOf(ing)] = c.recordIssues(controller.AboutObject(ing), c.reported[object.KeyOf(ing)], report.Issues)
		want := addresses.For(&report)
		_, claimed := ing.Annotations[ingress.AnnotationClaims]
		have := ingress.Addresses(ing)
		if claimed == report.Accepted && slices.Equal(have, want) {
			continue
		}
		next := ing.DeepCopy()
		if claimed != report.Accepted {
			c.resolver.RecordClaims(next, now.Add(time.Duration(i)))
		}
		next.Status.LoadBalancer.Ingress = nil
		for _, ip := range want {
			next.Status.LoadBalancer.Ingress = append(next.Status.LoadBalancer.Ingress, networkingv1.IngressLoadBalancerIngress{IP: ip})
		}
		op, err := object.Put(next, object.Version(ing))
		if err != nil {
			return err
		}
		if err := out.add(ctx, op); err != nil {
			return err
		}
		if len(have) == 0 && len(want) > 0 {
			c.Events.Eventf(controller.AboutObject(ing), corev1.EventTypeNormal, reasonServing,
				"the router serves this Ingress at %s", kind.ClipTo(strings.Join(want, ", "), 200))
		}
	}
	return out.flush(ctx)
}

// reported holds the issues of an object that already have an Event.
type reported struct {
	uid    string
	issues []sites.Issue
}

// recordIssues records an Event for each issue that is not in last.
func (c *Controller) recordIssues(about controller.Subject, last reported, issues []sites.Issue) reported {
	var before []sites.Issue
	if last.uid == about.Uid {
		before = last.issues
	}
	for _, issue := range issues {
		if !slices.Contains(before, issue) {
			c.Events.Add(controller.NewEvent(about, corev1.EventTypeWarning, issue.Reason, issue.Message))
		}
	}
	serious := func(i sites.Issue) bool { return i.Level > sites.Info }
	if slices.ContainsFunc(before, serious) && !slices.ContainsFunc(issues, serious) {
		c.Events.Eventf(about, corev1.EventTypeNormal, reasonResolved, "all rules of this %s are in effect", about.Kind)
	}
	return reported{about.Uid, issues}
}
