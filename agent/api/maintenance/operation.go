package maintenance

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/maintenance"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	maxIDLength = 64
	maxWait     = 7 * 24 * time.Hour
)

// A plan is a request for an operation, and the state on which it is checked.
type plan struct {
	*maintenance.Observation
	last     *cluster.Operation // nil if there has been none
	op       *cluster.Operation
	warnings []string
}

func duration(name string, seconds int64) (metav1.Duration, error) {
	if seconds < 0 || seconds > int64(maxWait/time.Second) {
		return metav1.Duration{}, backend.BadRequest("%s must be between 0 and 7 days", name)
	}
	return metav1.Duration{Duration: time.Duration(seconds) * time.Second}, nil
}

// checkExclusive returns an error if an operation of the given type cannot follow last.
func checkExclusive(last *cluster.Operation, typ string) error {
	switch {
	case last.Active():
		return refusal(fmt.Sprintf(`follow it with "%s --status", or end it with "%[1]s --abort"`, last.Command()), "a %s is in progress", last.Title())
	case last.Reversible() && typ != cluster.OperationUpgrade:
		return refusal(last.Advice(), "an upgrade has stopped halfway")
	}
	return nil
}

// start makes the checks that all operations share, calls complete to add the operation to the plan,
// and stores it. complete may leave it out if there is nothing to do.
func (s *Server) start(ctx context.Context, spec *cluster.OperationSpec, opt store.Options, complete func(*plan) error) (*skeinv1.OperationResponse, error) {
	if err := s.requireLeader(); err != nil {
		return nil, err
	}
	if spec.ID == "" || len(spec.ID) > maxIDLength {
		return nil, backend.BadRequest("the ID must have 1 to %d characters", maxIDLength)
	}
	last, _, err := object.CurrentOperation(s.Cfg.Consensus.Store())
	if err != nil {
		return nil, err
	}
	if last != nil && last.Spec.ID == spec.ID {
		return s.response(last)
	}
	if err := checkExclusive(last, spec.Type); err != nil {
		return nil, err
	}
	p := &plan{last: last}
	if p.Observation, err = s.observe(ctx, nil, &skeinv1.InspectHostRequest{}); err != nil {
		return nil, err
	}
	for name, n := range p.Nodes {
		n.Drain = "" // the operation waits for a drain
		p.Nodes[name] = n
	}
	if blocker := p.NodeBlocker(""); blocker != "" {
		return nil, refusal(`all nodes must be up; check them with "skein status"`, "%s", blocker)
	}
	if err := complete(p); err != nil || p.op == nil {
		return &skeinv1.OperationResponse{}, err
	}
	if !opt.DryRun {
		if err := s.store(ctx, p.op); err != nil {
			return nil, err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.Degraded)) {
		p.warn("%s has %d of %d Pods ready; the %s does not wait for the others", name, p.Degraded[name].Ready, p.Degraded[name].Desired, p.op.Noun())
	}
	resp, err := s.response(p.op)
	if err == nil {
		resp.Warnings = p.warnings
	}
	return resp, err
}

func (p *plan) warn(format string, args ...any) {
	p.warnings = append(p.warnings, fmt.Sprintf(format, args...))
}

// store replaces the last operation, unless another has started in the meantime.
func (s *Server) store(ctx context.Context, op *cluster.Operation) error {
	_, err := s.Store.Change(ctx, s.Writer(ctx), store.Options{}, store.Change{Key: object.OperationKey(), Edit: func(live object.Object) (object.Object, error) {
		last, _ := live.(*cluster.Operation)
		op.UID = types.UID(s.Cfg.UID())
		if last != nil {
			op.UID = last.UID
		}
		return op, checkExclusive(last, op.Spec.Type)
	}})
	return err
}

// AbortUpgrade makes the leader return the upgraded nodes to their previous build. It also
// ends a replacement of mirror processes, which the same command starts.
func (s *Server) AbortUpgrade(ctx context.Context, _ *skeinv1.AbortOperationRequest) (*skeinv1.OperationResponse, error) {
	return s.abort(ctx, cluster.OperationUpgrade)
}

// AbortReboot makes the leader reboot no further node.
func (s *Server) AbortReboot(ctx context.Context, _ *skeinv1.AbortOperationRequest) (*skeinv1.OperationResponse, error) {
	return s.abort(ctx, cluster.OperationReboot)
}

func (s *Server) abort(ctx context.Context, typ string) (*skeinv1.OperationResponse, error) {
	var op *cluster.Operation
	_, err := s.Store.Change(ctx, s.Writer(ctx), store.Options{}, store.Change{Key: object.OperationKey(), Edit: func(live object.Object) (object.Object, error) {
		op, _ = live.(*cluster.Operation)
		wanted := (&cluster.Operation{Spec: cluster.OperationSpec{Type: typ}})
		switch {
		case op == nil, op.Command() != wanted.Command(), op.Status.Phase == cluster.PhaseDone && op.Spec.Type != cluster.OperationUpgrade:
			return nil, refusal(`see "`+wanted.Command()+` --status"`, "no %s is in progress", wanted.Noun())
		case op.Status.Phase == cluster.PhaseDone:
			return nil, refusal("if the stored format is unchanged, you can install the old version by hand", "the upgrade to %s is final", op.Status.Version)
		}
		maintenance.Abort(op)
		return op, nil
	}})
	if err != nil {
		return nil, err
	}
	return s.response(op)
}

// GetOperation returns the running or the last operation.
func (s *Server) GetOperation(context.Context, *skeinv1.GetOperationRequest) (*skeinv1.OperationResponse, error) {
	if !s.Cfg.Consensus.IsLeader() { // another node may not have the operation yet
		return nil, backend.ErrNotLeader
	}
	op, _, err := object.CurrentOperation(s.Cfg.Consensus.Store())
	if err != nil {
		return nil, err
	}
	return s.response(op)
}

// ListHosts returns the report of each node.
func (s *Server) ListHosts(ctx context.Context, _ *skeinv1.ListHostsRequest) (*skeinv1.ListHostsResponse, error) {
	if err := s.requireLeader(); err != nil {
		return nil, err
	}
	resp := &skeinv1.ListHostsResponse{}
	reports := s.inspectAll(ctx, &skeinv1.InspectHostRequest{})
	for _, name := range slices.Sorted(maps.Keys(reports)) {
		if reports[name] == nil {
			resp.Unreachable = append(resp.Unreachable, name)
		} else {
			resp.Hosts = append(resp.Hosts, reports[name])
		}
	}
	return resp, nil
}

// response describes an operation, which may be nil, and the maintenance window.
func (s *Server) response(op *cluster.Operation) (*skeinv1.OperationResponse, error) {
	window, text, err := object.CurrentWindow(s.Cfg.Consensus.Store())
	if err != nil {
		return nil, err
	}
	resp := &skeinv1.OperationResponse{Window: text}
	if window != nil {
		opens, _ := window.Next(s.Cfg.Now())
		resp.WindowOpensUnix = opens.Unix()
	}
	if op == nil {
		return resp, nil
	}
	// The next upgrade's upload must not precede the deletion of this one's packages.
	tidying := op.Spec.Type == cluster.OperationUpgrade && !op.Reversible() && !op.Status.Cleaned
	info := &skeinv1.OperationInfo{
		Id: op.Spec.ID, Type: op.Spec.Type, Phase: string(op.Status.Phase), Message: op.Status.Message, Version: op.Status.Version,
		Active: op.Active() || tidying, StartedUnix: op.CreationTimestamp.Unix(),
	}
	if op.Status.Phase == cluster.PhaseStopped {
		info.Hint = op.Advice()
	}
	for _, n := range op.Status.Nodes {
		node := &skeinv1.OperationNode{Name: n.Name, State: string(n.State), FromVersion: n.From, Pods: n.Pods}
		if i := slices.IndexFunc(op.Spec.Packages, func(p cluster.Package) bool { return p.SHA256 == n.Package }); i >= 0 {
			node.Package = op.Spec.Packages[i].Name
		}
		info.Nodes = append(info.Nodes, node)
	}
	resp.Operation = info
	return resp, nil
}
