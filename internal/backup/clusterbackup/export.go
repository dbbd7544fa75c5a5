package clusterbackup

import (
	"bytes"
	"context"
	"fmt"
	"iter"

	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A BlockSource passes the messages of ClusterBackupService.ExportClusterBlocks to send, in order.
// It must have finished with known before it calls send.
type BlockSource func(ctx context.Context, key *blocks.Key, known iter.Seq[blocks.ID], send func(*skeinv1.ExportClusterResponse) error) error

// Export writes a cluster's export, and commits the backup. If it fails, it aborts the backup. Data
// that the cluster reports as missing is not an error; see Record.Incomplete.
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
		r.part = r.NewPart()
		r.description = Part{Kind: kind, Image: m.GetPart().GetImage()}
		return nil
	case r.part == nil && m.GetBlocks() == nil:
		return r.files.receive(r.ctx, m)
	case r.part != nil && m.GetBlocks() != nil:
		b := m.GetBlocks()
		r.files.reportProgress(b.GetBytesRead(), b.GetBytesTotal())
		return blocks.Batch{Put: b.GetPut(), Data: b.GetData(), Frames: b.GetFrames(), Append: b.GetAppend()}.Deliver(r.part)
	case r.part != nil && m.GetPartAbort():
		// The backup keeps the part's packs, so that the next attempt can reuse them.
		r.part = nil
		return nil
	case r.part != nil && m.GetPartEnd() != nil:
		end := m.GetPartEnd()
		r.description.Namespace = end.GetNamespace()
		r.description.Claims = end.GetClaims()
		r.description.Unfrozen = end.GetUnfrozen()
		r.description.Damaged = damagedClaimsOf(end)
		if !bytes.Equal(end.GetSha256(), r.part.refs.Sum(nil)) {
			return fmt.Errorf("%s was damaged in transit", r.description)
		}
		r.part.End(r.description)
		r.part = nil
		return nil
	}
	return errOrder
}
