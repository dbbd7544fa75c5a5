package clusterbackup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/skein-dev/skein/internal/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A BlockSource passes the messages of ClusterBackupService.ExportClusterBlocks to send, in order.
// It must have finished with known before it calls send.
type BlockSource func(ctx context.Context, key *blocks.Key, known iter.Seq[blocks.ID], send func(*skeinv1.ExportClusterResponse) error) error

// Export writes a cluster's export, and commits the backup. If it fails, it aborts the backup.
func (w *Writer) Export(source BlockSource) (*Record, *Contents, error) {
	r := &blockReceiver{Writer: w}
	err := source(w.ctx, w.BlockKey(), w.Known(), r.receive)
	if err == nil && (r.part != nil || !w.files.exported()) {
		err = errTruncated
	}
	if err != nil {
		w.Abort()
		return nil, nil, err
	}
	return w.Commit()
}

// A blockReceiver handles the parts of an export that consist of blocks.
type blockReceiver struct {
	*Writer
	part        *PartWriter // nil outside such a part
	description Part
}

func (r *blockReceiver) receive(m *skeinv1.ExportClusterResponse) error {
	kind := partKinds[m.GetPart().GetKind()]
	switch {
	case r.part == nil && r.files.upload == nil && (kind == Image || kind == Volumes):
		r.part, r.description = r.NewPart(), Part{Kind: kind, Image: m.GetPart().GetImage()}
		return nil
	case r.part == nil && m.GetBlocks() == nil:
		return r.files.receive(r.ctx, m)
	case r.part != nil && m.GetBlocks() != nil:
		return deliver(m.GetBlocks(), r.part)
	case r.part != nil && m.GetPartEnd() != nil:
		end := m.GetPartEnd()
		r.description.Namespace, r.description.Claims = end.GetNamespace(), end.GetClaims()
		if !bytes.Equal(end.GetSha256(), r.part.refs.Sum(nil)) {
			return fmt.Errorf("%s was damaged in transit", r.description)
		}
		r.part.End(r.description)
		r.part = nil
		return nil
	}
	return errOrder
}

func deliver(m *skeinv1.ExportBlocks, sink blocks.Sink) error {
	put, errPut := blocks.ParseRefs(m.GetPut())
	appended, errAppend := blocks.ParseRefs(m.GetAppend())
	if err := errors.Join(errPut, errAppend); err != nil {
		return fmt.Errorf("read the export: %w", err)
	}
	data := m.GetData()
	for _, ref := range put {
		if ref.Size > len(data) {
			return errors.New("read the export: truncated block")
		}
		if err := sink.Put(ref.ID, data[:ref.Size]); err != nil {
			return err
		}
		data = data[ref.Size:]
	}
	for _, ref := range appended {
		if err := sink.Append(ref.ID, ref.Size); err != nil {
			return err
		}
	}
	return nil
}
