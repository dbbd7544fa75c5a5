package agent

import (
	"context"
	"errors"
	"io"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/gossip"
	"github.com/skein-dev/skein/agent/leader/volume/replica"
	volumecopy "github.com/skein-dev/skein/agent/volume/copy"
	"github.com/skein-dev/skein/internal/streamconn"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	store "github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A CopyStore is a VolumeStore whose machine keeps copies of others' volumes, and has its own copied.
type CopyStore interface {
	volumecopy.Volumes
	// Volumes lists the volumes on the disk, and whether the claim of each was deleted.
	Volumes() (deleted map[string]bool, err error)
	// Yield gives way to the owner of a generation.
	Yield(ctx context.Context, id string, generation int64) error
	// Replicas are what is kept beside the machine's own volumes.
	Replicas() Replicas
}

// Replicas are the copies of other machines' volumes, and what earlier owners have left;
// replication.Store is the real one.
type Replicas interface {
	volumecopy.Copies
	Asides() ([]replication.Aside, error)
	Origin(id string) (replication.Copy, error)
	RemoveAside(id, name string) error
}

// copyStore returns the volumes of this machine, nil if it keeps no copies.
func (a *Agent) copyStore() CopyStore {
	switch volumes := a.volumes.(type) {
	case *store.Store:
		return diskVolumes{volumes}
	case CopyStore:
		return volumes
	}
	return nil
}

// diskVolumes are volumes on a real disk.
type diskVolumes struct{ *store.Store }

func (v diskVolumes) Replicas() Replicas { return v.Copies }

// openCopies makes what keeps copies of volumes.
func (a *Agent) openCopies() {
	volumes := a.copyStore()
	if volumes == nil {
		return
	}
	a.copies = volumecopy.New(volumecopy.Config{
		Name: a.cfg.Name, Replica: a.replica, Copies: volumes.Replicas(), Volumes: volumes, Pods: a.node,
		Connect: a.sendCopy, Prepare: a.images.Prepare, Report: a.reportCopies, DiskUsed: func() float64 { return share(a.load.Load().Disk) }, Logger: a.log,
	})
}

// runCopies makes copies until ctx ends.
func (a *Agent) runCopies(ctx context.Context) error {
	if a.copies == nil {
		<-ctx.Done()
		return nil
	}
	return together(a.copies.Run, a.placeVolumes)(ctx)
}

// diskUsedOf tells which share of its disk a node uses, by its own word.
func (a *Agent) diskUsedOf(name string) (float64, bool) {
	m, ok := a.gossip.Member(name)
	if !ok || m.State != gossip.StateAlive {
		return 0, false
	}
	return share(m.Meta.Load.Disk), true
}

// sendCopy opens a connection to where a node takes a copy of a volume of this one.
func (a *Agent) sendCopy(ctx context.Context, node, id string, generation int64, images map[string]string) (io.ReadWriteCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := a.cluster.Volumes(node).TakeCopy(ctx)
	if err == nil {
		err = stream.Send(&skeinv1.TakeCopyRequest{Volume: id, Generation: generation, Images: images})
	}
	if err != nil && !errors.Is(err, io.EOF) { // after an EOF the first read tells why
		cancel()
		return nil, err
	}
	receive := func() ([]byte, error) {
		msg, err := stream.Receive()
		return msg.GetData(), err
	}
	send := func(data []byte) error { return stream.Send(&skeinv1.TakeCopyRequest{Data: data}) }
	return streamconn.New(receive, send, func() error {
		defer cancel()
		return stream.CloseSend()
	}), nil
}

// reportPatience is how long the leader may take to write down what it is told of copies.
const reportPatience = 10 * time.Second

// reportCopies tells the leader of the copies of this node's volumes.
func (a *Agent) reportCopies(ctx context.Context, copies []*skeinv1.CopyReport) error {
	ctx, cancel := context.WithTimeout(ctx, reportPatience)
	defer cancel()
	switch leader := a.cluster.Leader(); leader {
	case "":
		return errors.New("there is no leader")
	case a.cfg.Name:
		return volumeCopies{a}.Reported(ctx, leader, copies)
	default:
		_, err := a.cluster.Volumes(leader).ReportCopies(ctx, &skeinv1.ReportCopiesRequest{Copies: copies})
		return err
	}
}

// volumeCopies are the copies of volumes for the API.
type volumeCopies struct{ agent *Agent }

var errNoCopies = errors.New("this machine keeps no copies")

func (v volumeCopies) Take(ctx context.Context, from, id string, generation int64, images map[string]string, conn io.ReadWriteCloser) error {
	if v.agent.copies == nil {
		return errNoCopies
	}
	return v.agent.copies.Take(ctx, from, id, generation, images, conn)
}

func (v volumeCopies) Reported(ctx context.Context, node string, copies []*skeinv1.CopyReport) error {
	reports := make([]replica.Report, len(copies))
	for i, c := range copies {
		reports[i] = replica.Report{
			Volume: c.GetVolume(), Generation: c.GetGeneration(), Node: c.GetNode(), Bytes: c.GetBytes(), Files: c.GetFiles(),
			Problem: c.GetProblem(), Warning: c.GetWarning(), Sent: c.GetBytesSent(), Stopped: c.GetStopped(),
		}
		if c.GetMoveNs() != 0 {
			reports[i].Move = time.Unix(0, c.GetMoveNs())
		}
		if c.GetTimeMs() > 0 {
			reports[i].At = time.UnixMilli(c.GetTimeMs())
		}
	}
	return v.agent.duties.ReportVolumes(ctx, node, reports)
}

func (v volumeCopies) CopyNow(ctx context.Context, node, id string, tell func(*skeinv1.CopyVolumeResponse) error) error {
	if node == v.agent.cfg.Name {
		if v.agent.copies == nil {
			return errNoCopies
		}
		err := v.agent.copies.Now(ctx, id, tell)
		if errors.Is(err, volumecopy.ErrNoCopies) {
			return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "%v", err)
		}
		return err
	}
	stream, err := v.agent.cluster.Volumes(node).CopyNow(ctx, &skeinv1.CopyNowRequest{Volume: id})
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // it has ended, or nobody waits for it
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := tell(msg); err != nil {
			return err
		}
	}
}
