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

// stuckDisk says that the disk with a volume lets its data not be read or sent, and how the work goes
// on; nil: it does. bears tells what the disk may have without harm.
func (s *Server) stuckDisk(v *corev1.PersistentVolume, bears func(disk string) bool) error {
	node, there := s.Node(storage.VolumeNode(v))
	if !there {
		return nil
	}
	disk := core.StuckDisk(node)
	if disk == "" || bears(disk) {
		return nil
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, storage.PastStuckDisk(v, s.VolumeState(v), disk),
		"the disk of node %s %s, which has the data of persistentvolumeclaim %q", node.Name, disk, v.Spec.ClaimRef.Name)
}

// A copy only reads, a backup writes beside the data.
func copyBears(disk string) bool { return disk != core.DiskHangs }
func backupBears(string) bool    { return false }

// whileDiskAnswers runs what reads the data of a volume until it ends, or until the disk is known to be
// stuck. What runs may outlast that: it sends through the gate, which is shut then.
func (s *Server) whileDiskAnswers(ctx context.Context, v *corev1.PersistentVolume, bears func(string) bool, do func(context.Context, *gate) error) error {
	watch := s.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindNode})
	defer watch.Close()
	if err := s.stuckDisk(v, bears); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	g, ended := newGate(), make(chan error, 1)
	defer g.shut()
	go func() { ended <- do(ctx, g) }()
	for {
		select {
		case err := <-ended:
			return err
		case <-ctx.Done():
			return ctx.Err()
		case <-watch.C():
			if err := s.stuckDisk(v, bears); err != nil {
				return err
			}
		}
	}
}

// A gate lets one after the other through until it is shut.
type gate struct{ free chan struct{} }

func newGate() *gate {
	g := &gate{make(chan struct{}, 1)}
	g.free <- struct{}{}
	return g
}

// pass does something unless the gate is shut.
func (g *gate) pass(do func() error) error {
	if _, open := <-g.free; !open {
		return context.Canceled
	}
	defer func() { g.free <- struct{}{} }()
	return do()
}

// shut waits for who is passing.
func (g *gate) shut() {
	<-g.free
	close(g.free)
}
