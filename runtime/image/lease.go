package image

import (
	"context"
	"fmt"

	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
)

// lease returns a context with a new lease. Resources that are created or held with that context
// are protected from garbage collection until release is called.
func (s *Store) lease(ctx context.Context) (_ context.Context, release func(), err error) {
	l, err := s.leases.Create(ctx, leases.WithRandomID())
	if err != nil {
		return nil, nil, fmt.Errorf("create lease: %w", err)
	}
	return leases.WithLease(ctx, l.ID), func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lockTimeout)
		defer cancel()
		if err := s.leases.Delete(ctx, l); err != nil && !errdefs.IsNotFound(err) {
			s.log.Warn("cannot delete image store lease; it will be deleted when the agent restarts", "err", err)
		}
	}, nil
}

// withLeaseFrom returns ctx with the lease of another context.
func withLeaseFrom(ctx, leased context.Context) context.Context {
	if id, ok := leases.FromContext(leased); ok {
		return leases.WithLease(ctx, id)
	}
	return ctx
}

// holdBlob adds a blob to the lease of ctx and reports whether the blob exists.
func (s *Store) holdBlob(ctx context.Context, d digest.Digest) (bool, error) {
	if err := s.forgetIfLost(ctx, d); err != nil {
		return false, err
	}
	return s.hold(ctx, leases.Resource{ID: d.String(), Type: "content"}, func() error {
		_, err := s.content.Info(ctx, d)
		return err
	})
}

// holdSnapshot is like holdBlob for a snapshot.
func (s *Store) holdSnapshot(ctx context.Context, name string) (bool, error) {
	return s.hold(ctx, leases.Resource{ID: name, Type: "snapshots/" + snapshotter}, func() error {
		_, err := s.snapshots.Stat(ctx, name)
		return err
	})
}

// hold adds a resource to the lease of ctx. It calls stat again afterwards, because the resource
// may have been collected just before it was added.
func (s *Store) hold(ctx context.Context, r leases.Resource, stat func() error) (bool, error) {
	err := stat()
	if err == nil {
		id, ok := leases.FromContext(ctx)
		if !ok {
			panic("hold without a lease")
		}
		if err := s.leases.AddResource(ctx, leases.Lease{ID: id}, r); err != nil {
			return false, fmt.Errorf("add %s to lease: %w", r.ID, err)
		}
		err = stat()
	}
	if errdefs.IsNotFound(err) {
		return false, nil
	}
	return err == nil, err
}
