package clusterbackups

import (
	"cmp"
	"context"
	"errors"
	"io"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// backupSecret returns the clusterbackup.Incremental.Secret of this cluster.
func (s *Server) backupSecret() ([]byte, error) {
	if s.Cfg.Sealer == nil {
		return nil, store.ErrNoSealer
	}
	return s.Cfg.Sealer.Mark(nil, "incremental cluster backups")
}

// GetBackupSecret implements ClusterBackupService.
func (h *handler) GetBackupSecret(context.Context, *skeinv1.GetBackupSecretRequest) (*skeinv1.GetBackupSecretResponse, error) {
	secret, err := h.backupSecret()
	return &skeinv1.GetBackupSecretResponse{Secret: secret}, err
}

// ExportClusterBlocks implements ClusterBackupService.
func (h *handler) ExportClusterBlocks(ctx context.Context, stream skeinv1connect.ClusterBackupServiceExportClusterBlocksServerStream) error {
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	if len(first.GetBlockKey()) != len(blocks.Key{}) {
		return backend.BadRequest("the first message must have a block key")
	}
	e := &blockExport{Server: h.Server, key: (*blocks.Key)(first.GetBlockKey()), known: map[blocks.ID]struct{}{}}
	e.strict = !first.GetAllowIncomplete()
	for m := first; err == nil; m, err = stream.Receive() {
		for ids := m.GetKnown(); len(ids) > 0; ids = ids[len(blocks.ID{}):] {
			if len(ids) < len(blocks.ID{}) {
				return backend.BadRequest("the list of known blocks is truncated")
			}
			e.known[blocks.ID(ids)] = struct{}{}
		}
	}
	if !errors.Is(err, io.EOF) {
		return err
	}
	return h.export(ctx, first.GetNamespace(), e, stream.Send)
}

// A blockExport is the dataExport of an incremental backup. It sends blocks, without the data
// that the receiver has.
type blockExport struct {
	*Server
	key   *blocks.Key
	known map[blocks.ID]struct{}

	strict bool // the receiver cannot store an incomplete backup
}

func (e *blockExport) image(ctx context.Context, send func(*exportMessage) error, part *skeinv1.ExportPart, img *imageLayout) error {
	return e.sendPart(send, part, func(sink blocks.Sink, _ *skeinv1.ExportPartEnd) error {
		return e.writeImageBlocks(ctx, img, e.key, sink)
	})
}

func (e *blockExport) group(ctx context.Context, send func(*exportMessage) error, part *skeinv1.ExportPart, claim *corev1.PersistentVolumeClaim) (saved *skeinv1.SavedVolume, err error) {
	err = e.sendPart(send, part, func(sink blocks.Sink, end *skeinv1.ExportPartEnd) (err error) {
		saved, err = e.volumes.WriteBlocks(ctx, claim.Namespace, claim.Name, e.key, sink)
		end.Namespace = claim.Namespace
		end.Claims = savedClaims(claim, saved)
		end.Unfrozen = saved.GetUnfrozen()
		return err
	})
	return saved, err
}

// sendPart is like the function sendPart, for blocks.
func (e *blockExport) sendPart(send func(*exportMessage) error, part *skeinv1.ExportPart, write func(blocks.Sink, *skeinv1.ExportPartEnd) error) error {
	if err := send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Part{Part: part}}); err != nil {
		return err
	}
	batches := blocks.NewBatcher(chunkSize, func(b blocks.Batch) error {
		m := &skeinv1.ExportBlocks{Put: b.Put, Data: b.Data, Append: b.Append}
		return send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Blocks{Blocks: m}})
	})
	end := &skeinv1.ExportPartEnd{}
	if err := write(messageSink{batches, e.known}, end); err != nil {
		return cmp.Or(batches.Flush(), err) // e.known has these blocks, so later parts omit them
	}
	if err := batches.Flush(); err != nil {
		return err
	}
	end.Sha256 = batches.Sum()
	return send(&exportMessage{Message: &skeinv1.ExportClusterResponse_PartEnd{PartEnd: end}})
}

// A messageSink is a blocks.Sink that sends batches of blocks.
type messageSink struct {
	*blocks.Batcher
	known map[blocks.ID]struct{}
}

func (s messageSink) Has(id blocks.ID) bool {
	_, ok := s.known[id]
	return ok
}

func (s messageSink) Put(id blocks.ID, data []byte) error {
	s.known[id] = struct{}{}
	return s.Batcher.Put(id, data)
}
