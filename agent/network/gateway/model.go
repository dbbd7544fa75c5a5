// Package gateway interprets Gateway API objects. It attaches routes to listeners, resolves their
// references, translates their rules for the router and computes their status. It never writes to
// the store. Package sites turns the result into Sites, and decides who owns a host on the ports
// that Gateways share with Ingresses.
package gateway

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

const kindGateway = "Gateway"

// KindName returns the API name of a row kind, such as HTTPRoute. It returns "" if the router does
// not implement the kind.
func KindName(rowKind string) string {
	switch rowKind {
	case builtin.GatewayClasses:
		return "GatewayClass"
	case builtin.Gateways:
		return kindGateway
	case builtin.HTTPRoutes:
		return route.KindHTTPRoute
	case builtin.GRPCRoutes:
		return route.KindGRPCRoute
	case builtin.ReferenceGrants:
		return "ReferenceGrant"
	}
	return ""
}

// RowKind returns the row kind for a value of route.Rule.Kind.
func RowKind(ruleKind string) string {
	switch ruleKind {
	case route.KindHTTPRoute:
		return builtin.HTTPRoutes
	case route.KindGRPCRoute:
		return builtin.GRPCRoutes
	}
	return object.KindIngress
}

// An Issue is something that the author of an object should know. Its reason is that of the
// corresponding condition, if there is one.
type Issue struct {
	Reason, Message string
	// Harmless is true if no request fails because of the issue.
	Harmless bool
}

// ReasonIgnored is the reason of Issues about settings that have no effect.
const ReasonIgnored = "SettingIgnored"

func newIssue[R ~string](reason R, format string, args ...any) *Issue {
	return &Issue{Reason: string(reason), Message: kind.ClipTo(kind.OneLine(fmt.Sprintf(format, args...)), 1000)}
}

func ignored(field string) Issue {
	return Issue{ReasonIgnored, field + " is not supported and has no effect", true}
}

// A Model is the interpretation of all Gateway API objects in a store. It must not be modified.
type Model struct {
	Classes  []*Class   // only the router's classes
	Gateways []*Gateway // oldest first, including those of other controllers
	Routes   []*Route   // oldest first

	store    *state.Store
	sealer   object.Sealer
	now      time.Time
	listed   map[string][]*state.Row  // by kind
	read     map[state.Key]*state.Row // other rows that the model depends on; nil if missing
	classes  map[string]*Class
	gateways map[state.Key]*Gateway
	grants   map[string][]*gatewayv1.ReferenceGrant // by namespace
	// decoded holds the values that are derived from a single row. inherited holds those of the
	// previous Model while this one is being built.
	decoded, inherited map[*state.Row]any
}

// maxAge is how long a Model is reused although certificates may have expired.
const maxAge = time.Minute

// Load returns the Model of a store. It returns previous, which may be nil, if that is still
// current. If sealer is nil, Load assumes that every existing Secret is usable. A row that cannot
// be decoded counts as missing.
func Load(store *state.Store, sealer object.Sealer, now time.Time, previous *Model) *Model {
	m := &Model{
		store: store, sealer: sealer, now: now, listed: map[string][]*state.Row{}, read: map[state.Key]*state.Row{},
		classes: map[string]*Class{}, gateways: map[state.Key]*Gateway{}, grants: map[string][]*gatewayv1.ReferenceGrant{},
		decoded: map[*state.Row]any{},
	}
	for _, name := range builtin.Names() {
		m.listed[name] = store.List(name, "", "")
	}
	if previous != nil {
		if previous.isCurrent(m) {
			return previous
		}
		m.inherited = previous.decoded
	}
	for _, grant := range each[gatewayv1.ReferenceGrant](m, builtin.ReferenceGrants) {
		m.grants[grant.Namespace] = append(m.grants[grant.Namespace], grant)
	}
	m.loadClasses()
	m.loadGateways()
	m.loadRoutes()
	for _, g := range m.Gateways {
		g.placeRoutes()
	}
	m.inherited = nil
	return m
}

func (m *Model) isCurrent(next *Model) bool {
	for name, rows := range m.listed {
		if !slices.Equal(rows, next.listed[name]) {
			return false
		}
	}
	for key, old := range m.read {
		if row, _ := m.store.Get(key); row != old {
			return false
		}
	}
	return len(m.read) == 0 || next.now.Sub(m.now).Abs() < maxAge
}

// get returns a row or nil, and records that the Model depends on it.
func (m *Model) get(key state.Key) *state.Row {
	row, seen := m.read[key]
	if !seen {
		row, _ = m.store.Get(key)
		m.read[key] = row
	}
	return row
}

// derive returns the result of compute, which it calls once for each version of an object.
func derive[T any](m *Model, row *state.Row, compute func() *T) *T {
	value, ok := m.decoded[row]
	if !ok {
		if value, ok = m.inherited[row]; !ok {
			value = compute()
		}
		m.decoded[row] = value
	}
	return value.(*T)
}

// each returns the objects of a kind by their rows.
func each[T any, P interface {
	*T
	metav1.Object
}](m *Model, rowKind string) map[*state.Row]*T {
	out := map[*state.Row]*T{}
	for _, row := range m.listed[rowKind] {
		obj := derive(m, row, func() *T {
			obj := new(T)
			if object.DecodeCustom(row, P(obj)) != nil {
				return nil
			}
			P(obj).SetManagedFields(nil)
			return obj
		})
		if obj != nil {
			out[row] = obj
		}
	}
	return out
}

// byAge orders objects by Gateway API's precedence: by age, and then by namespace and name.
func byAge(a, b *metav1.ObjectMeta) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Namespace+"/"+a.Name, b.Namespace+"/"+b.Name))
}

// text returns an optional string, or its default.
func text[S ~string](s *S, fallback string) string { return string(ptr.Deref(s, S(fallback))) }
