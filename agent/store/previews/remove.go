package previews

import (
	"context"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// RemoveCopyObjects takes the next step in deleting the objects of an expired copy, and reports
// whether they are gone. A namespace that is older than the copy keeps its other objects, such as
// quotas and role bindings.
func (m *Manager) RemoveCopyObjects(ctx context.Context, record *cluster.ProjectCopy) (done bool, err error) {
	ns, exists := m.cfg.Rows().Get(lookup.NamespaceKey(record.Name))
	if !exists || ns.UID != record.NamespaceUID {
		return true, nil
	}
	if record.OwnsNamespace {
		return false, m.removeRow(ctx, ns)
	}

	// The Pods stop first, because a clean shutdown may need the other objects.
	rows := m.cfg.Rows().List(state.AllKinds, record.Name, "")
	doomed := slices.DeleteFunc(slices.Clone(rows), func(row *state.Row) bool {
		kind, _ := object.KindNamed(row.Key.Kind)
		return kind.PodTemplate == nil
	})
	if len(doomed) == 0 {
		doomed = slices.DeleteFunc(slices.Clone(rows), func(row *state.Row) bool { return !belongsToProject(row) })
	}

	for _, row := range doomed {
		if err := m.removeRow(ctx, row); err != nil {
			return false, err
		}
	}

	return len(doomed) == 0, nil
}

// belongsToProject reports whether a row is part of its namespace's Compose project. That includes
// the releases, which hold the project's variables, and from which an undo could start it again.
func belongsToProject(row *state.Row) bool {
	switch row.Key.Kind {
	case object.KindPersistentVolumeClaim, release.KindHistory, release.KindContent:
		return true
	}

	return lookup.RunsOrRoutes(row.Key.Kind) || object.Labels(row)[release.LabelProject] == row.Key.Namespace
}

// removeRow deletes the object in row and its dependents, unless another object has taken its name.
func (m *Manager) removeRow(ctx context.Context, row *state.Row) error {
	return m.cfg.Path.Transact(ctx, func() ([]*logv1.Op, error) {
		current, exists := m.cfg.Rows().Get(row.Key)
		if !exists || current.UID != row.UID {
			return nil, nil
		}
		if kind, _ := object.KindNamed(row.Key.Kind); kind.Deletion == object.DeleteRefused {
			return []*logv1.Op{object.Remove(current, m.cfg.Now())}, nil
		}

		return m.cfg.Removal.PlanRemoval(current, request.DeleteOptions{Propagation: metav1.DeletePropagationBackground})
	})
}

// RemoveCopyVolumes deletes the data of a copy whose claims are gone, whatever its reclaim policy. If
// the copy had no expiry, the data is retained as usual, but a new project of that name starts empty.
func (m *Manager) RemoveCopyVolumes(ctx context.Context, record *cluster.ProjectCopy) error {
	return m.cfg.Path.Transact(ctx, func() (ops []*logv1.Op, _ error) {
		volumes, err := m.volumesOfNamespace(record.Name)
		if err != nil {
			return nil, err
		}

		for _, v := range volumes {
			switch {
			case !storage.IsManaged(v):
				continue
			case record.Expiry != nil:
				storage.ExpireVolume(v, m.cfg.Now())
			case storage.Discarded(v):
				continue
			default:
				storage.DiscardVolume(v, storage.KeepUntil(v, m.cfg.Now()))
			}

			op, err := object.Put(v, object.Version(v))
			if err != nil {
				return nil, err
			}
			ops = append(ops, op)
		}

		return ops, nil
	})
}

// ForgetCopy deletes the record of a copy, and with it the isolation of its namespace.
func (m *Manager) ForgetCopy(ctx context.Context, record *cluster.ProjectCopy) error {
	return m.cfg.Path.Transact(ctx, func() ([]*logv1.Op, error) {
		row, exists := m.cfg.Rows().Get(object.ProjectCopyKey(record.Name))
		if !exists || row.UID != string(record.UID) {
			return nil, nil
		}

		ops, err := m.showCopy(record.Name, record.NamespaceUID, nil)
		if err != nil {
			return nil, err
		}
		if limit, exists := m.cfg.Rows().Get(object.EgressLimitKey(record.Name)); exists {
			ops = append(ops, object.Remove(limit, m.cfg.Now()))
		}

		return append(ops, object.Remove(row, m.cfg.Now())), nil
	})
}
