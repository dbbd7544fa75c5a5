package store

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Restore puts objects of a snapshot back, all or none. spaces are the namespaces that the
// snapshot has.
func (s *Store) Restore(ctx context.Context, by Writer, saved []*manifest.Saved, spaces []manifest.Manifest, dryRun bool) ([]Result, error) { //nolint:revive // dryRun mirrors the request
	var out []Result
	by.restoring = true
	_, err := s.commitServices(ctx, func() (*logv1.Txn, error) {
		txn := &logv1.Txn{}
		out = nil
		for _, one := range saved {
			op, result, err := s.restoreOne(by, one, spaces)
			if err != nil {
				return nil, err
			}
			out = append(out, result)
			if op != nil && !dryRun {
				txn.Ops = append(txn.Ops, op)
			}
		}
		return txn, nil
	})
	return out, err
}

// restoreOne decides about one object of a snapshot, within commitServices.
func (s *Store) restoreOne(by Writer, saved *manifest.Saved, spaces []manifest.Manifest) (*logv1.Op, Result, error) {
	key := saved.Key()
	out := Result{Key: key, Action: manifest.Created}
	if err := s.checkNamespace(key.Namespace, spaces); err != nil {
		return nil, out, err
	}
	row, exists := s.state().Get(key)
	var next object.Object
	if exists {
		open, err := s.Unsealed(row)
		if err != nil {
			return nil, out, err
		}
		var action string
		if next, action, err = saved.Update(open); err != nil {
			return nil, out, err
		}
		out.Action = action
		if text := saved.OtherVolume(next); text != "" {
			out.Action += ": " + text
		}
		if action == manifest.Unchanged {
			return nil, out, nil
		}
	} else {
		row = nil
		var err error
		if next, err = saved.Create(s.cfg.UID(), s.cfg.Now()); err != nil {
			return nil, out, err
		}
		if saved.Begin != nil {
			out.Action += saved.Begin.Text()
		}
		if claim, is := next.(*corev1.PersistentVolumeClaim); is && storage.Provisioned(claim.Spec.VolumeName) && !s.hasVolume(claim) {
			out.Action += " without its data: " + storage.RestoreCommand(claim.Namespace, claim.Name)
		}
	}
	if svc, ok := next.(*corev1.Service); ok {
		s.serviceIPs.dropTaken(svc)
	}
	op, err := s.admit(by, next, nil, row, spaces)
	return op, out, err
}
