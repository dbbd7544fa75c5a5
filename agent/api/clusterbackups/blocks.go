package clusterbackups

import (
	"cmp"
	"context"
	"errors"
	"io"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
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
	if !first.GetAllowHostPaths() {
		return refuse("upgrade the CLI", "this version of the CLI cannot store the host paths of a backup")
	}

	e := &export{
		Server: h.Server, namespace: first.GetNamespace(), exclude: first.GetExclude(),
		key: (*blocks.Key)(first.GetBlockKey()), receiver: stream.Send,
	}
	for m := first; err == nil; m, err = stream.Receive() {
		for ids := m.GetKnown(); len(ids) > 0; ids = ids[len(blocks.ID{}):] {
			if len(ids) < len(blocks.ID{}) {
				return backend.BadRequest("the list of known blocks is truncated")
			}
			e.known.Add(blocks.ID(ids), struct{}{})
		}
	}
	if !errors.Is(err, io.EOF) {
		return err
	}
	return e.run(ctx)
}

// sendPart sends the blocks that write produces as one part. write may set fields of the message that
// ends the part.
func (e *export) sendPart(part *skeinv1.ExportPart, meter *backupsource.Meter, write func(blocks.Sink, *skeinv1.ExportPartEnd) error) error {
	if err := e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Part{Part: part}}); err != nil {
		return err
	}

	sink := e.newSink(meter)
	end := &skeinv1.ExportPartEnd{}
	if err := write(sink, end); err != nil {
		return cmp.Or(sink.Flush(), err) // e.known has these blocks, so later parts omit them
	}
	if err := sink.Flush(); err != nil {
		return err
	}
	end.Sha256 = sink.Sum()
	return e.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_PartEnd{PartEnd: end}})
}

func (e *export) newSink(meter *backupsource.Meter) *messageSink {
	sink := &messageSink{send: e.send, known: &e.known, meter: meter}
	sink.Batcher = blocks.NewBatcher(chunkSize, sink.sendBatch)
	return sink
}

// A messageSink is a blocks.FrameSink that sends batches of blocks.
type messageSink struct {
	*blocks.Batcher
	send  func(*exportMessage) error
	known *blocks.Index[struct{}]

	meter    *backupsource.Meter
	reported int64 // the bytes read, as of the last message
}

func (s *messageSink) sendBatch(b blocks.Batch) error {
	m := &skeinv1.ExportBlocks{Put: b.Put, Data: b.Data, Frames: b.Frames, Append: b.Append}
	m.BytesRead, m.BytesTotal = s.meter.Counts()
	s.reported = m.GetBytesRead()
	return s.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Blocks{Blocks: m}})
}

// progressStep is how much may be read without a message, if the receiver has all of it.
const progressStep = 16 << 20

// ReportProgress sends the progress if no batch has carried it lately.
func (s *messageSink) ReportProgress() error {
	if read, _ := s.meter.Counts(); read-s.reported < progressStep {
		return nil
	}
	return s.sendBatch(blocks.Batch{})
}

func (s *messageSink) Has(id blocks.ID) bool { return s.known.Find(id) != nil }

func (s *messageSink) Put(id blocks.ID, data []byte) error {
	s.known.Add(id, struct{}{})
	return s.Batcher.Put(id, data)
}

func (s *messageSink) PutFrame(f blocks.Frame) error {
	for ref := range blocks.Refs(f.Refs) {
		s.known.Add(ref.ID, struct{}{})
	}
	return s.Forward(f)
}
