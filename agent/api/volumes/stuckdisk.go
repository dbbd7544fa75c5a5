package volumes

import (
	"context"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// checkDisk returns an error, with a hint on how to recover, if a volume's disk is stuck. tolerates
// reports which disk problems the operation can work with.
func (s *Server) checkDisk(v *corev1.PersistentVolume, tolerates func(disk string) bool) error {
	node, ok := s.Node(storage.VolumeNode(v))
	if !ok {
		return nil
	}
	disk := core.StuckDisk(node)
	if disk == "" || tolerates(disk) {
		return nil
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, storage.StuckDiskAdvice(v, s.VolumeState(v), disk),
		"the disk of node %s %s, and persistentvolumeclaim %q is stored on that disk", node.Name, disk, v.Spec.ClaimRef.Name)
}

// Replication and incremental cluster backups only read from the disk. Other backups also write to it.
func copyTolerates(disk string) bool { return disk != core.DiskHangs }
func backupTolerates(string) bool    { return false }

// whileDiskHealthy runs do until it returns or the volume's disk is reported stuck. If the disk is
// stuck, do may keep running after whileDiskHealthy has returned. do must therefore send its output
// through the gate, which whileDiskHealthy closes before it returns.
func (s *Server) whileDiskHealthy(ctx context.Context, v *corev1.PersistentVolume, tolerates func(string) bool, do func(context.Context, *gate) error) error {
	watch := s.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindNode})
	defer watch.Close()
	if err := s.checkDisk(v, tolerates); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	g := newGate()
	done := make(chan error, 1)
	defer g.close()
	go func() { done <- do(ctx, g) }()
	for {
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
			return ctx.Err()
		case <-watch.C():
			if err := s.checkDisk(v, tolerates); err != nil {
				return err
			}
		}
	}
}

// gate runs functions one at a time until it is closed.
type gate struct{ free chan struct{} }

func newGate() *gate {
	g := &gate{make(chan struct{}, 1)}
	g.free <- struct{}{}
	return g
}

// pass calls do unless the gate is closed.
func (g *gate) pass(do func() error) error {
	if _, open := <-g.free; !open {
		return context.Canceled
	}
	defer func() { g.free <- struct{}{} }()
	return do()
}

// close waits for a running function and closes the gate.
func (g *gate) close() {
	<-g.free
	close(g.free)
}
