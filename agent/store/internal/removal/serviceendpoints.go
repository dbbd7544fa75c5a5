package removal

import (
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// RemoveEndpoints returns ops with the removal of the Endpoints of each Service that ops remove, as
// in Kubernetes. Programs such as Patroni keep state in them, which must not outlive the Service.
// It skips Endpoints that ops already change, and those for which keep returns true. keep may be nil.
func (p *Planner) RemoveEndpoints(ops []*logv1.Op, keep func(state.Key) bool) []*logv1.Op {
	for _, op := range ops {
		if !op.GetDelete() || op.GetKey().GetKind() != object.KindService {
			continue
		}
		key := state.Key{Kind: object.KindEndpoints, Namespace: op.GetKey().GetNamespace(), Name: op.GetKey().GetName()}
		row, exists := p.Rows().Get(key)
		if !exists || keep != nil && keep(key) {
			continue
		}
		if !slices.ContainsFunc(ops, func(other *logv1.Op) bool { return state.KeyOf(other.GetKey()) == key }) {
			ops = append(ops, object.Remove(row, p.Now()))
		}
	}
	return ops
}
