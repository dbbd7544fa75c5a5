package store

import (
	"context"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// RemoveCopyObjects takes the next step in deleting the objects of an expired copy, and reports
// whether they are gone. A namespace that is older than the copy keeps its other objects, such as
// quotas and role bindings.
func (s *Store) RemoveCopyObjects(ctx context.Context, record *cluster.ProjectCopy) (done bool, err error) {
	ns, exists := s.state().Get(namespaceKey(record.Name))
	if !exists || ns.UID != record.NamespaceUID {
		return true, nil
	}
	if record.OwnsNamespace {
		return false, s.removeRow(ctx, ns)
	}

	// The Pods stop first, because a clean shutdown may need the other objects.
	rows := s.state().List(state.AllKinds, record.Name, "")
	doomed := slices.DeleteFunc(slices.Clone(rows), func(row *state.Row) bool {
		kind, _ := object.KindNamed(row.Key.Kind)
		return kind.PodTemplate == nil
	})
	if len(doomed) == 0 {
		doomed = slices.DeleteFunc(slices.Clone(rows), func(row *state.Row) bool { return !belongsToProject(row) })
	}

	for _, row := range doomed {
		if err := s.removeRow(ctx, row); err != nil {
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

	return runsOrRoutes(row.Key.Kind) || object.Labels(row)[release.LabelProject] == row.Key.Namespace
}

// removeRow deletes the object in row and its dependents, unless another object has taken its name.
func (s *Store) removeRow(ctx context.Context, row *state.Row) error {
	return s.transact(ctx, func() ([]*logv1.Op, error) {
		current, exists := s.state().Get(row.Key)
		if !exists || current.UID != row.UID {
			return nil, nil
		}
		if kind, _ := object.KindNamed(row.Key.Kind); kind.Deletion == object.DeleteRefused {
			return []*logv1.Op{object.Remove(current, s.cfg.Now())}, nil
		}

		return s.PlanRemoval(current, DeleteOptions{Propagation: metav1.DeletePropagationBackground})
	})
}

// RemoveCopyVolumes deletes the data of a copy whose claims are gone, whatever its reclaim policy. If
// the copy had no expiry, the data is retained as usual, but a new project of that name starts empty.
func (s *Store) RemoveCopyVolumes(ctx context.Context, record *cluster.ProjectCopy) error {
	return s.transact(ctx, func() (ops []*logv1.Op, _ error) {
		volumes, err := s.volumesOfNamespace(record.Name)
		if err != nil {
			return nil, err
		}

		for _, v := range volumes {
			switch {
			case !storage.IsManaged(v):
				continue
			case record.Expiry != nil:
				storage.ExpireVolume(v, s.cfg.Now())
			case storage.Discarded(v):
				continue
			default:
				storage.DiscardVolume(v, storage.KeepUntil(v, s.cfg.Now()))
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
func (s *Store) ForgetCopy(ctx context.Context, record *cluster.ProjectCopy) error {
	return s.transact(ctx, func() ([]*logv1.Op, error) {
		row, exists := s.state().Get(object.ProjectCopyKey(record.Name))
		if !exists || row.UID != string(record.UID) {
			return nil, nil
		}

		ops, err := s.showCopy(record.Name, record.NamespaceUID, nil)
		if err != nil {
			return nil, err
		}
		if limit, exists := s.state().Get(object.EgressLimitKey(record.Name)); exists {
			ops = append(ops, object.Remove(limit, s.cfg.Now()))
		}

		return append(ops, object.Remove(row, s.cfg.Now())), nil
	})
}
