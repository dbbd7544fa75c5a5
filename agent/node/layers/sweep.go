package layers

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/storage/layerstore"
)

const (
	// Retention is how long an obsolete layer is kept for a rollback or an undo.
	Retention = 7 * 24 * time.Hour
	// ShortRetention applies while the disk is nearly full.
	ShortRetention = time.Hour
)

// Sweep deletes and returns the layers that have been obsolete for longer than retention. exists reports
// whether a namespace has a project, which may be stopped.
func (m *Manager) Sweep(ctx context.Context, exists func(namespace string) bool, retention time.Duration) (deleted []*layerstore.Layer, _ error) {
	namespaces, err := m.Store.Namespaces()
	errs := []error{err}
	for _, namespace := range namespaces {
		err := m.Store.Edit(ctx, namespace, func(all []*layerstore.Layer) error {
			expired, err := m.expire(ctx, all, exists(namespace), retention)
			deleted = append(deleted, expired...)
			return err
		})
		errs = append(errs, err, m.Store.Collect(ctx, namespace))
	}
	return deleted, errors.Join(errs...)
}

func (m *Manager) expire(ctx context.Context, all []*layerstore.Layer, projectExists bool, retention time.Duration) (expired []*layerstore.Layer, _ error) {
	inUse := map[*layerstore.Layer]bool{}
	for _, l := range all {
		inUse[l] = m.useOf(ctx, l) != Free
		projectExists = projectExists || inUse[l]
	}

	var errs []error
	for _, l := range all {
		isUnneeded := l.Discarded || !projectExists || isReplaced(l, all, inUse)
		switch isObsolete := isUnneeded && !inUse[l]; {
		case isObsolete && l.Obsolete.IsZero():
			l.Obsolete = m.Now()
			errs = append(errs, m.Store.Put(l))
		case isObsolete && m.Now().Sub(l.Obsolete) >= retention:
			expired = append(expired, l)
			errs = append(errs, m.Store.Forget(l))
		case !isObsolete && !l.Obsolete.IsZero():
			l.Obsolete = time.Time{}
			errs = append(errs, m.Store.Put(l))
		}
	}
	return expired, errors.Join(errs...)
}

// isReplaced reports whether the service of a free layer runs without it, or has last run in another
// version. It is false for the layers of a service that is merely stopped.
func isReplaced(l *layerstore.Layer, all []*layerstore.Layer, inUse map[*layerstore.Layer]bool) bool {
	return slices.ContainsFunc(all, func(other *layerstore.Layer) bool {
		if other.Container != l.Container || other.Discarded {
			return false
		}
		isOtherVersion := other.Image != l.Image || other.Owner != l.Owner
		return inUse[other] || isOtherVersion && other.Taken.After(l.Taken)
	})
}
