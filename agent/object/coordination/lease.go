// Package coordination describes the kinds of the API group coordination.k8s.io.
package coordination

import (
	"cmp"
	"math"

	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// LeaseKind describes Leases, with which programs elect a leader. The cluster only stores them.
// They are not restored from backups, because their holders no longer run.
func LeaseKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Lease", APIVersion: "coordination.k8s.io/v1", Namespaced: true, Manifest: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Immutable Spec Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: schema.Within("spec", []schema.Rule{
			schema.Accept("holderIdentity", "leaseDurationSeconds", "acquireTime", "renewTime", "leaseTransitions", "strategy", "preferredHolder"),
		}),
	}, kind.Parts[coordinationv1.Lease]{Columns: leaseColumns, Validate: validateLease})
}

func validateLease(p *schema.Problems, l *coordinationv1.Lease) {
	if n := l.Spec.LeaseDurationSeconds; n != nil {
		p.Between("spec.leaseDurationSeconds", int64(*n), 1, math.MaxInt32)
	}
	if n := l.Spec.LeaseTransitions; n != nil {
		p.Between("spec.leaseTransitions", int64(*n), 0, math.MaxInt32)
	}
}

var leaseColumns = []kind.ColumnOf[coordinationv1.Lease]{
	kind.NameColumn[coordinationv1.Lease](),
	{Name: "Holder", Kubernetes: rawHolder, Cell: func(l *coordinationv1.Lease, _ *kind.TableOptions) string {
		if l.Spec.HolderIdentity == nil {
			return kind.OrNone("")
		}
		return kind.OrNone(kind.OneLine(*l.Spec.HolderIdentity))
	}},
	kind.AgeColumn[coordinationv1.Lease](),
}

func rawHolder(l *coordinationv1.Lease, _ *kind.TableOptions) string {
	return *cmp.Or(l.Spec.HolderIdentity, new(""))
}
