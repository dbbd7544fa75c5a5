package clusterbackups

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"hash"
	"io"

	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	// A changed byte of a volume costs one block. Image layers never change.
	volumeBlockSize = 16 << 10
	imageBlockSize  = blocks.MaxSize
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
	e := &blockExport{key: (*blocks.Key)(first.GetBlockKey()), known: map[blocks.ID]struct{}{}}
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
	return h.export(ctx, first.GetNamespace(), e.sendPart, stream.Send)
}

// A blockExport sends images and volumes as blocks, without the data that the receiver has.
type blockExport struct {
	key   *blocks.Key
	known map[blocks.ID]struct{}
}

// sendPart is a partSender.
func (e *blockExport) sendPart(send func(*exportMessage) error, part *skeinv1.ExportPart, write func(io.Writer, *skeinv1.ExportPartEnd) error) error {
	if err := send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Part{Part: part}}); err != nil {
		return err
	}
	sink, end := &messageSink{blockExport: e, send: send, sum: sha256.New()}, &skeinv1.ExportPartEnd{}
	r, w := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := write(w, end)
		written <- err // before the reader can fail because of it
		w.CloseWithError(err)
	}()
	err := e.split(r, part.GetKind(), sink)
	select {
	case cause := <-written:
		err = cmp.Or(cause, err)
	default: // only after an error
		r.CloseWithError(err)
		<-written
	}
	if err != nil {
		return err
	}
	if err := sink.flush(); err != nil {
		return err
	}
	end.Sha256 = sink.sum.Sum(nil)
	return send(&exportMessage{Message: &skeinv1.ExportClusterResponse_PartEnd{PartEnd: end}})
}

func (e *blockExport) split(r io.Reader, kind skeinv1.ExportPartKind, sink blocks.Sink) error {
	if kind == skeinv1.ExportPartKind_EXPORT_PART_KIND_IMAGE {
		return blocks.SplitTar(r, imageBlockSize, e.key, sink)
	}
	plain, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(64<<20))
	if err != nil {
		return err
	}
	defer plain.Close()
	return blocks.SplitTar(plain, volumeBlockSize, e.key, sink)
}

// A messageSink is a blocks.Sink that sends batches of blocks.
type messageSink struct {
	*blockExport
	send                func(*exportMessage) error
	sum                 hash.Hash // of the appended blocks
	put, data, appended []byte
}

func (s *messageSink) Has(id blocks.ID) bool {
	_, ok := s.known[id]
	return ok
}

func (s *messageSink) Put(id blocks.ID, data []byte) error {
	s.known[id] = struct{}{}
	s.put, s.data = blocks.Ref{ID: id, Size: len(data)}.AppendTo(s.put), append(s.data, data...)
	return s.flushIfFull()
}

func (s *messageSink) Append(id blocks.ID, size int) error {
	s.appended = blocks.Ref{ID: id, Size: size}.AppendTo(s.appended)
	return s.flushIfFull()
}

func (s *messageSink) flushIfFull() error {
	if len(s.data)+len(s.appended) < chunkSize {
		return nil
	}
	return s.flush()
}

func (s *messageSink) flush() error {
	s.sum.Write(s.appended)
	m := &skeinv1.ExportBlocks{Put: s.put, Data: s.data, Append: s.appended}
	s.put, s.data, s.appended = s.put[:0], s.data[:0], s.appended[:0]
	return s.send(&exportMessage{Message: &skeinv1.ExportClusterResponse_Blocks{Blocks: m}})
}
