// Package volume manages the persistent volumes of one node. It runs replication (package copy)
// and reconciliation (package reconcile), and connects them to the disk, the leader and other nodes.
package volume

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/internal/streamconn"
	"github.com/skein-dev/skein/agent/object/storage"
	volumecopy "github.com/skein-dev/skein/agent/volume/copy"
	"github.com/skein-dev/skein/agent/volume/reconcile"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Config holds the dependencies of a Manager.
type Config struct {
	Name    string             // this node's name
	Store   Store              // nil if the node keeps no replicas
	Replica volumecopy.Replica // the node's local state
	Pods    volumecopy.Pods
	// Peer returns a client for another node.
	Peer func(node string) skeinv1connect.VolumePeerServiceClient
	// ReportCopies sends the leader the state of the replicas of this node's volumes.
	ReportCopies func(ctx context.Context, copies []*skeinv1.CopyReport) error
	// ReportDisk sends the leader a list of the volumes on this node's disk. It returns the
	// generations of the volumes that other nodes own.
	ReportDisk func(ctx context.Context, req *skeinv1.PlaceVolumesRequest) (map[string]int64, error)
	// Keeps reports whether unassigned data of a volume must stay. It may be nil.
	Keeps func(id string) bool
	// Prepare pulls an image to this node.
	Prepare func(ctx context.Context, reference, digest string) error
	// DiskUsed returns the fraction of the disk that is in use, from 0 to 1.
	DiskUsed func() float64
	Now      func() time.Time
	Logger   *slog.Logger
}

// A Manager replicates a node's volumes and reconciles them with their owners.
type Manager struct {
	cfg    Config
	copier *volumecopy.Copier // nil if cfg.Store is nil
}

var errNoCopies = errors.New("this node does not store replicas")

// New returns a Manager that is ready to run.
func New(cfg Config) *Manager {
	m := &Manager{cfg: cfg}
	if cfg.Store == nil {
		return m
	}

	m.copier = volumecopy.New(volumecopy.Config{
		Name:     cfg.Name,
		Replica:  cfg.Replica,
		Copies:   cfg.Store.Replicas(),
		Volumes:  cfg.Store,
		Pods:     cfg.Pods,
		Connect:  m.sendCopy,
		Prepare:  cfg.Prepare,
		Report:   m.reportCopies,
		DiskUsed: cfg.DiskUsed,
		Keeps:    cfg.Keeps,
		Logger:   cfg.Logger,

		RemoveConverted: placedVolumes{store: cfg.Store}.removeConverted,
	})
	return m
}

// Run replicates and reconciles volumes until ctx is done.
func (m *Manager) Run(ctx context.Context) error {
	if m.copier == nil {
		<-ctx.Done()
		return nil
	}

	reconciler := reconcile.New(reconcile.Config{
		Name:      m.cfg.Name,
		Volumes:   placedVolumes{store: m.cfg.Store, keeps: m.cfg.Keeps},
		Store:     m.cfg.Replica.Store(),
		Synced:    m.cfg.Replica.SyncedC(),
		Report:    m.reportDisk,
		Retention: storage.KeepDeleted,
		Now:       m.cfg.Now,
		Logger:    m.cfg.Logger,
	})

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return m.copier.Run(ctx) })
	group.Go(func() error { return reconciler.Run(ctx) })
	return group.Wait()
}

// Receive receives a replica of a volume from its owner over conn.
func (m *Manager) Receive(
	ctx context.Context, from, id string, generation int64, images map[string]string, conn io.ReadWriteCloser,
) error {
	if m.copier == nil {
		return errNoCopies
	}
	return m.copier.Receive(ctx, from, id, generation, images, conn)
}

// CopyProgress returns the progress of a local volume's transfer to a node; see Copier.Progress.
func (m *Manager) CopyProgress(id, node string) (read, total int64) {
	if m.copier == nil {
		return 0, 0
	}
	return m.copier.Progress(id, node)
}

// CopyNow asks the node that owns a volume to update the volume's replicas, and passes each
// progress update to progress.
func (m *Manager) CopyNow(
	ctx context.Context, node, id string, progress func(*skeinv1.CopyVolumeResponse) error,
) error {
	if node == m.cfg.Name {
		if m.copier == nil {
			return errNoCopies
		}
		return m.copier.Now(ctx, id, progress)
	}

	stream, err := m.cfg.Peer(node).CopyNow(ctx, &skeinv1.CopyNowRequest{Volume: id})
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // the stream has ended or is no longer needed

	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		if err := progress(msg); err != nil {
			return err
		}
	}
}

// RemoveQuarantined deletes quarantined data of a volume that this node used to own, and notifies
// the leader.
func (m *Manager) RemoveQuarantined(ctx context.Context, id, name string) error {
	if m.cfg.Store == nil {
		return errNoCopies
	}
	if err := m.cfg.Store.Replicas().RemoveQuarantined(id, name); err != nil {
		return err
	}

	volumes := placedVolumes{store: m.cfg.Store}
	owned, err := volumes.Owned()
	if err != nil {
		return err
	}
	quarantined, err := volumes.Asides(time.Time{}) // with the zero time, nothing expires
	if err != nil {
		return err
	}

	_, err = m.reportDisk(ctx, &skeinv1.PlaceVolumesRequest{Volumes: owned, Asides: quarantined})
	return err
}

// sendCopy opens a connection over which node receives a replica of a local volume.
func (m *Manager) sendCopy(
	ctx context.Context, node, id string, generation int64, images map[string]string,
) (io.ReadWriteCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := m.cfg.Peer(node).TakeCopy(ctx)
	if err == nil {
		err = stream.Send(&skeinv1.TakeCopyRequest{Volume: id, Generation: generation, Images: images})
	}
	if err != nil && !errors.Is(err, io.EOF) { // after EOF, the first read returns the cause
		cancel()
		return nil, err
	}

	receive := func() ([]byte, error) {
		msg, err := stream.Receive()
		return msg.GetData(), err
	}
	send := func(data []byte) error {
		return stream.Send(&skeinv1.TakeCopyRequest{Data: data})
	}
	closeStream := func() error {
		defer cancel()
		return stream.CloseSend()
	}
	return streamconn.New(receive, send, closeStream), nil
}

// reportTimeout bounds how long the leader may take to record a report.
const reportTimeout = 10 * time.Second

func (m *Manager) reportCopies(ctx context.Context, copies []*skeinv1.CopyReport) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	return m.cfg.ReportCopies(ctx, copies)
}

// reportDisk adds the volumes' origins and the inventory of replicas to req, and sends it to the
// leader.
func (m *Manager) reportDisk(ctx context.Context, req *skeinv1.PlaceVolumesRequest) (map[string]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	volumes := placedVolumes{store: m.cfg.Store}
	origins, err := volumes.origins(req.GetVolumes())
	if err != nil {
		return nil, err
	}
	req.Origins = origins

	req.Inventory, err = volumes.inventory()
	if err != nil {
		// The rest of the report is still valid.
		m.cfg.Logger.Warn("cannot list the replicas on this node", "err", err)
	}

	return m.cfg.ReportDisk(ctx, req)
}
