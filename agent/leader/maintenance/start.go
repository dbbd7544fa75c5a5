package maintenance

import (
	"cmp"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/cluster"
)

// Defaults of an OperationSpec.
const (
	DefaultTimeout = 15 * time.Minute
	DefaultSettle  = 2 * time.Minute
)

// NewOperation returns an operation on the named nodes, in the order in which they will probably be
// taken down. The caller must set its UID.
func NewOperation(spec cluster.OperationSpec, names []string, o *Observation) *cluster.Operation {
	spec.Timeout.Duration = cmp.Or(spec.Timeout.Duration, DefaultTimeout)
	op := &cluster.Operation{
		ObjectMeta: metav1.ObjectMeta{Name: cluster.OperationName, CreationTimestamp: metav1.NewTime(o.Wall).Rfc3339Copy()},
		Spec:       spec, Status: cluster.OperationStatus{Phase: cluster.PhaseRunning, Degraded: map[string]int{}},
	}
	if spec.Type == cluster.OperationUpgrade {
		op.Spec.Settle.Duration = cmp.Or(spec.Settle.Duration, DefaultSettle)
		op.Status.Phase = cluster.PhaseStaging
	}
	if i := slices.Index(names, o.Leader); i >= 0 {
		names = slices.Concat(names[:i], names[i+1:], names[i:i+1])
	}
	for _, name := range names {
		op.Status.Nodes = append(op.Status.Nodes, cluster.NodeProgress{Name: name, State: cluster.NodePending})
	}
	for name, workload := range o.Degraded {
		op.Status.Degraded[name] = workload.Ready
	}
	return op
}

// Abort changes an operation that is active or has stopped so that the leader aborts it.
func Abort(op *cluster.Operation) {
	op.Spec.Abort = true
	switch {
	case op.Status.Phase == cluster.PhaseAborting, op.Status.Phase == cluster.PhaseAborted:
	case op.Active() || op.Reversible():
		op.Status.Phase = cluster.PhaseAborting
		op.Status.Message = ""
		for i := range op.Status.Nodes {
			op.Status.Nodes[i].Attempts = 0
		}
	default:
		op.Status.Phase = cluster.PhaseAborted
		op.Status.Message = "no further node is changed"
	}
}

// windowIsUsed reports whether op keeps the window that is open between the two times from starting
// a reboot. A window starts at most one, and none after a failure that the user has not seen.
func windowIsUsed(op *cluster.Operation, opens, closes time.Time) bool {
	switch {
	case op == nil:
		return false
	case op.Active(), op.Spec.Until.Time.Equal(closes):
		return true
	case op.Status.Phase == cluster.PhaseDone, op.Status.Phase == cluster.PhaseAborted && op.Spec.Type != cluster.OperationReboot:
		return false
	case !op.CreationTimestamp.Time.Before(opens):
		return true
	case op.Status.Phase == cluster.PhaseAborted:
		return false
	}
	// An earlier window may merely have found no safe moment.
	return op.Spec.Until.IsZero() || slices.ContainsFunc(op.Status.Nodes, func(n cluster.NodeProgress) bool {
		return n.State == cluster.NodeInstructed || n.State == cluster.NodeFailed
	})
}

// windowReboot returns the operation for the hosts that need a reboot, or nil if there are none or
// a node is down.
func windowReboot(id string, closes time.Time, o *Observation) *cluster.Operation {
	names := slices.DeleteFunc(o.Names(), func(name string) bool {
		report := o.Nodes[name].Report
		return !report.GetRebootRequired() || report.GetRebootRefusal() != ""
	})
	if len(names) == 0 || o.NodeBlocker("") != "" {
		return nil
	}
	return NewOperation(cluster.OperationSpec{ID: id, Type: cluster.OperationReboot, Until: metav1.NewTime(closes)}, names, o)
}
