package image

import (
	"context"
	"time"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
)

// A layer is settled once its files have left every write cache: the host has run for settleTime
// since they were synced, or they were intact in a later boot. Containers do not wait for the
// verification of a settled layer, which reads the whole layer from a cold disk.

const (
	// labelSettled is "true" on a settled layer, and "false" if that layer was then found corrupt.
	labelSettled = "skein.dev/settled"
	// labelBoot holds the ID of the boot in which a layer's files were written.
	labelBoot = "skein.dev/boot"

	// settleTime is four times as long as a Linux hypervisor that ignores flushes caches writes.
	settleTime = 2 * time.Minute
)

func isSettled(layer snapshots.Info) bool { return layer.Labels[labelSettled] == "true" }

// Maintain verifies the store if the host has crashed, and calls verified. It then marks layers as
// settled until ctx is done.
func (s *Store) Maintain(ctx context.Context, verified func()) {
	ctx = s.context(ctx)
	if err := s.verifyInStages(ctx); err != nil && ctx.Err() == nil {
		s.log.Warn("cannot verify local images", "err", err)
	}
	verified()

	for {
		if err := s.settleLayers(ctx); err != nil && ctx.Err() == nil {
			s.log.Warn("cannot mark layers as settled", "err", err)
		}

		select {
		case <-ctx.Done():
			return
		case <-s.unpacked.C():
		}
	}
}

// settleLayers waits for settleTime, and then marks the layers that were intact before that wait.
func (s *Store) settleLayers(ctx context.Context) error {
	var layers []snapshots.Info
	err := s.snapshots.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		intact := s.verification == nil || s.verification.isVerified(info.Name)
		if intact && info.Labels[labelSum] != "" && !isSettled(info) {
			layers = append(layers, info)
		}
		return nil
	})
	if err != nil || len(layers) == 0 {
		return err
	}

	if err := s.sleep(ctx, settleTime); err != nil {
		return err
	}

	for _, layer := range layers {
		if err := s.settleLayer(ctx, layer); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}
	return nil
}

// settleLayer marks a layer, unless it has been deleted and unpacked again.
func (s *Store) settleLayer(ctx context.Context, layer snapshots.Info) error {
	unlock, err := s.locks.lock(ctx, "chain "+layer.Name)
	if err != nil {
		return err
	}
	defer unlock()

	current, err := s.snapshots.Stat(ctx, layer.Name)
	if err != nil || !current.Created.Equal(layer.Created) {
		return err
	}
	return s.setLabel(ctx, layer.Name, labelSettled, "true")
}

// settleVerified marks a layer that has passed its verification, unless it was written in this boot.
func (s *Store) settleVerified(ctx context.Context, layer snapshots.Info) {
	if isSettled(layer) || layer.Labels[labelBoot] == s.opt.BootID {
		return
	}
	if err := s.setLabel(ctx, layer.Name, labelSettled, "true"); err != nil {
		s.log.Warn("cannot mark layer as settled", "err", err)
	}
}

// unsettle records that a layer's files are about to be written again.
func (s *Store) unsettle(ctx context.Context, layer snapshots.Info) error {
	if isSettled(layer) {
		if err := s.setLabel(ctx, layer.Name, labelSettled, "false"); err != nil {
			return err
		}
	}
	return s.setLabel(ctx, layer.Name, labelBoot, s.opt.BootID)
}

func (s *Store) setLabel(ctx context.Context, chain, label, value string) error {
	info := snapshots.Info{Name: chain, Labels: map[string]string{label: value}}
	_, err := s.snapshots.Update(ctx, info, "labels."+label)
	return err
}

// sleep waits for d, or returns the error of ctx.
func (s *Store) sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-s.after(d):
		return nil
	}
}
