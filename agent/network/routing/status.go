package routing

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/router/process"
)

// newCondition returns the RouterReady condition, without a transition time, for a cluster that has
// Sites. It returns nil if those Sites have no port yet. failure is the error from configuring the
// router, if any.
func newCondition(plan Plan, status process.Status, failure error) *corev1.NodeCondition {
	if len(plan.Listeners)+len(plan.Conflicts) == 0 && plan.Excluded == "" {
		return nil
	}
	var gateways []string // failures that affect only one Gateway
	problems := slices.Clone(plan.Conflicts)
	open := 0
	failed := 0
	for _, l := range status.Listeners {
		switch {
		case !slices.Contains(plan.Listeners, l.Listener): // about to be closed
		case l.Open:
			open++
		case l.Error != "" && l.Scope != "":
			failed++
			gateways = append(gateways, "gateway "+l.Scope+": "+l.Error)
		case l.Error != "":
			failed++
			if !slices.Contains(problems, l.Error) {
				problems = append(problems, l.Error)
			}
		}
	}
	// A conflict on one port must not be reported as an outage while the other port is being opened.
	starting := open+failed < len(plan.Listeners) || open > 0 && status.PID == 0
	c := &corev1.NodeCondition{Type: core.NodeRouterReady, Status: corev1.ConditionFalse}
	switch {
	case plan.Excluded != "":
		c.Reason = core.ReasonRouterExcluded
		c.Message = plan.Excluded
	case failure != nil:
		c.Reason = core.ReasonRouterFailed
		c.Message = "cannot configure the router: " + failure.Error()
	case status.PID == 0 && status.Error != "":
		c.Reason = core.ReasonRouterFailed
		c.Message = status.Error
	case len(problems) > 0 && !starting:
		if plan.Firewall != "" {
			problems = append(problems, plan.Firewall)
		}
		c.Reason = portReason(plan, status)
		c.Message = strings.Join(problems, "; ")
	case len(gateways) > 0 && !starting && open == 0:
		c.Reason = core.ReasonRouterPort
		c.Message = strings.Join(gateways, "; ")
	case len(gateways) > 0 && !starting: // still True, because the other ports work
		c.Status = corev1.ConditionTrue
		c.Reason = core.ReasonRouterFirewall
		c.Message = strings.Join(gateways, "; ")
	case status.PID == 0 || open < len(plan.Listeners):
		c.Reason = core.ReasonRouterStarting
		c.Message = "the router is starting"
	case plan.Firewall != "": // still True, because the firewall may admit some clients
		c.Status = corev1.ConditionTrue
		c.Reason = core.ReasonRouterFirewall
		c.Message = plan.Firewall
	default:
		c.Status = corev1.ConditionTrue
		c.Reason = core.ReasonRouterServing
		c.Message = cmp.Or(status.Error, "the router is serving")
	}
	return c
}

// portReason returns the condition reason for a router that could not open all of its ports.
func portReason(plan Plan, status process.Status) string {
	serves := func(tls bool) bool {
		return status.PID != 0 && slices.ContainsFunc(status.Listeners, func(l process.ListenerStatus) bool {
			return l.Open && l.Scope == "" && l.TLS == tls && l.Addr.Addr().Is4() && slices.Contains(plan.Listeners, l.Listener)
		})
	}
	switch {
	case serves(true):
		return core.ReasonRouterHTTPSOnly
	case serves(false):
		return core.ReasonRouterHTTPOnly
	}
	return core.ReasonRouterPort
}

// setCondition records the condition, which is nil if there are no Sites. The caller holds mu.
func (r *Routing) setCondition(c *corev1.NodeCondition) {
	old := r.condition
	if c != nil {
		c.LastTransitionTime = metav1.NewTime(r.cfg.Now().Truncate(time.Second))
		if old != nil && old.Status == c.Status {
			c.LastTransitionTime = old.LastTransitionTime
		}
	}
	if !r.reported || (c == nil) != (old == nil) || c != nil && *c != *old {
		r.conditionChanged.Notify()
	}
	r.condition = c
	r.reported = true
}

// currentCondition returns the condition, or nil. Until the first pass, it returns the condition
// that the previous agent reported, because that agent's router normally keeps serving. The caller
// holds mu.
func (r *Routing) currentCondition() *corev1.NodeCondition {
	if r.reported {
		return r.condition
	}
	row, ok := r.cfg.Store.Get(state.Key{Kind: object.KindNode, Name: r.cfg.Node})
	if !ok {
		return nil
	}
	node, err := object.Decode[corev1.Node](row)
	if err != nil {
		return nil
	}
	if c := core.NodeCondition(node, core.NodeRouterReady); c.Reason != "" {
		return &c
	}
	return nil
}

// AddTo adds the RouterReady condition to a Node's status, if there are Sites.
func (r *Routing) AddTo(status *corev1.NodeStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.currentCondition(); c != nil {
		status.Conditions = append(status.Conditions, *c)
	}
}

// Changed returns a channel that is signaled when the result of AddTo changes.
func (r *Routing) Changed() <-chan struct{} { return r.conditionChanged }

// indexTimeout bounds the wait for RouterStatusRequest.WaitIndex.
const indexTimeout = 5 * time.Second

// Status returns the state of the router.
func (r *Routing) Status(ctx context.Context, req *skeinv1.RouterStatusRequest) (*skeinv1.RouterStatusResponse, error) {
	if index := req.GetWaitIndex(); index > 0 {
		ctx, cancel := context.WithTimeout(ctx, indexTimeout)
		defer cancel()
		r.await(ctx, func() bool {
			return r.applied >= index && (r.condition == nil || r.condition.Reason != core.ReasonRouterStarting)
		})
	}
	r.mu.Lock()
	resp := &skeinv1.RouterStatusResponse{Index: r.applied, PreviousCertificates: r.table.previousCertificates()}
	if c := r.currentCondition(); c != nil {
		resp.Ready = c.Status == corev1.ConditionTrue
		resp.Reason = c.Reason
		resp.Message = c.Message
	}
	r.mu.Unlock()

	status := r.cfg.Process.Status()
	resp.Pid = int64(status.PID)
	for _, l := range status.Listeners {
		listener := &skeinv1.RouterListener{Address: l.Addr.String(), Tls: l.TLS}
		if !l.Open {
			listener.Error = cmp.Or(l.Error, "not open yet")
		}
		resp.Listeners = append(resp.Listeners, listener)
	}
	if !req.GetStats() {
		return resp, nil
	}
	stats, err := r.cfg.Process.Stats(ctx)
	if errors.Is(err, process.ErrNotRunning) {
		return resp, nil
	}
	if err == nil {
		resp.Stats, err = json.Marshal(stats)
	}
	if err != nil {
		return nil, fmt.Errorf("read the router's counters: %w", err)
	}
	return resp, nil
}
