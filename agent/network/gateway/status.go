package gateway

import (
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// Limits of the status schemas.
const (
	maxAddresses = 16
	maxParents   = 32
)

// An Environment supplies the facts that a status depends on and that are not in the Model.
type Environment interface {
	// Refusals returns why a host is not served at all, and why individual groups are not served.
	Refusals(h *Host) (*Issue, map[*Group]*Issue)
	// RouterAddresses returns the addresses of the router's port 80 or 443.
	RouterAddresses(port int32) []string
	// NodeAddresses returns the addresses at which node ports are reachable.
	NodeAddresses() []string
	// AddressStatus returns the status of a Gateway's GatewayAddress.
	AddressStatus(g *Gateway) ingress.GatewayAddressStatus
}

// A Report describes the state of a GatewayClass, a Gateway or a route.
type Report struct {
	Row *state.Row
	// Status points to the desired status. It is nil if the stored status is current.
	Status any
	Issues []Issue
	// Addresses lists the addresses of a Gateway.
	Addresses []string
	// Rules are the rules of a route, if at least one Gateway serves them.
	Rules []route.Rule
}

func (r *Report) add(prefix string, issues ...*Issue) {
	for _, issue := range issues {
		if issue == nil {
			continue
		}
		if next := (Issue{issue.Reason, prefix + issue.Message, issue.Harmless}); !slices.Contains(r.Issues, next) {
			r.Issues = append(r.Issues, next)
		}
	}
}

func (r *Report) setStatus(old, next any) {
	if !equality.Semantic.DeepEqual(old, next) {
		r.Status = next
	}
}

// A reporter holds the state of one call of Model.Reports.
type reporter struct {
	env      Environment
	now      time.Time
	served   map[*parent]bool
	refused  map[*parent][]*Issue
	accepted map[*parent]bool
}

// Reports returns a report for each of the router's classes, and for every Gateway and route.
func (m *Model) Reports(env Environment, now time.Time) (out []*Report) {
	r := &reporter{env: env, now: now.Truncate(time.Second), served: map[*parent]bool{}, refused: map[*parent][]*Issue{}, accepted: map[*parent]bool{}}
	for _, c := range m.Classes {
		out = append(out, r.class(c))
	}
	for _, g := range m.Gateways {
		r.collectRefusals(g)
	}
	for _, rt := range m.Routes {
		out = append(out, r.route(rt))
	}
	for _, g := range m.Gateways { // after the routes, because only accepted routes count as attached
		out = append(out, r.gateway(g))
	}
	return out
}

// set sets a condition. The condition is true, with its type as its reason, if issue is nil.
func (r *reporter) set(list *[]metav1.Condition, generation int64, conditionType string, issue *Issue) {
	if issue == nil {
		r.setTo(list, generation, conditionType, metav1.ConditionTrue, &Issue{Reason: conditionType})
	} else {
		r.setTo(list, generation, conditionType, metav1.ConditionFalse, issue)
	}
}

func (r *reporter) setTo(list *[]metav1.Condition, generation int64, conditionType string, status metav1.ConditionStatus, why *Issue) {
	meta.SetStatusCondition(list, metav1.Condition{
		Type: conditionType, Status: status, Reason: why.Reason, Message: why.Message,
		ObservedGeneration: generation, LastTransitionTime: metav1.NewTime(r.now),
	})
}

// The condition types that several kinds have.
const (
	conditionAccepted     = string(gatewayv1.GatewayConditionAccepted)
	conditionProgrammed   = string(gatewayv1.GatewayConditionProgrammed)
	conditionResolvedRefs = string(gatewayv1.RouteConditionResolvedRefs)
)

func (r *reporter) class(c *Class) *Report {
	status := &gatewayv1.GatewayClassStatus{Conditions: slices.Clone(c.obj.Status.Conditions)}
	r.set(&status.Conditions, c.obj.Generation, conditionAccepted, c.rejected)
	for name := range strings.FieldsSeq(supportedFeatures) {
		status.SupportedFeatures = append(status.SupportedFeatures, gatewayv1.SupportedFeature{Name: gatewayv1.FeatureName(name)})
	}
	report := &Report{Row: c.Row}
	report.add("", c.rejected)
	report.setStatus(&c.obj.Status, status)
	return report
}
