package volumeops

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// RemoveEmptied deletes a volume whose data has left the cluster, together with its claim. It does nothing
// unless the claim is bound to that volume. The retained data of the claim's earlier volumes stays.
func (m *Manager) RemoveEmptied(ctx context.Context, by request.Writer, namespace, claim, volume string) error {
	key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: claim}
	row, exists := m.cfg.Rows().Get(key)
	if !exists {
		return nil
	}
	stored, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || stored.Spec.VolumeName != volume {
		return err
	}

	c := request.Change{Key: key, Delete: &request.DeleteOptions{Direct: true}}
	c.Also = func(*request.Result) ([]*logv1.Op, error) {
		row, exists := m.cfg.Rows().Get(state.Key{Kind: object.KindPersistentVolume, Name: volume})
		if !exists {
			return nil, nil
		}
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}

		storage.ExpireVolume(v, m.cfg.Now())
		op, err := object.Put(v, row.Version)
		return []*logv1.Op{op}, err
	}
	_, err = m.cfg.Path.Change(ctx, by, request.Options{}, c)
	return err
}
