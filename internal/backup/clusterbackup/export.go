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
	r := &blockReceiver{Writer: w, ahead: w.NewPart()}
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

// blockKinds has the kinds of parts that consist of blocks.
var blockKinds = map[skeinv1.ExportPartKind]PartKind{
	skeinv1.ExportPartKind_EXPORT_PART_KIND_IMAGE:     Image,
	skeinv1.ExportPartKind_EXPORT_PART_KIND_VOLUMES:   Volumes,
	skeinv1.ExportPartKind_EXPORT_PART_KIND_HOST_PATH: HostPath,
}

// A blockReceiver handles the parts of an export that consist of blocks.
type blockReceiver struct {
	*Writer
	part        *PartWriter // nil outside such a part
	description Part
	// ahead receives the blocks between parts. The data of a project is sent before any of its parts,
	// because it is read at one instant.
	ahead *PartWriter
}

func (r *blockReceiver) receive(m *skeinv1.ExportClusterResponse) error {
	kind, hasBlocks := blockKinds[m.GetPart().GetKind()]
	switch {
	case m.GetBlocks() != nil:
		return r.receiveBlocks(m.GetBlocks())
	case r.part == nil && r.files.upload == nil && hasBlocks:
		r.part = r.NewPart()
		r.description = Part{Kind: kind, Image: m.GetPart().GetImage()}
		return nil
	case r.part == nil:
		return r.files.receive(r.ctx, m)
	case m.GetPartAbort():
		// The backup keeps the part's packs, so that the next attempt can reuse them.
		r.part = nil
		return nil
	case m.GetPartEnd() != nil:
		return r.endPart(m.GetPartEnd())
	}
	return errOrder
}

func (r *blockReceiver) receiveBlocks(b *skeinv1.ExportBlocks) error {
	sink := r.part
	if sink == nil {
		if len(b.GetAppend()) > 0 {
			return errOrder
		}
		sink = r.ahead
	}

	r.files.reportProgress(b.GetBytesRead(), b.GetBytesTotal())
	return blocks.Batch{Put: b.GetPut(), Data: b.GetData(), Frames: b.GetFrames(), Append: b.GetAppend()}.Deliver(sink)
}

func (r *blockReceiver) endPart(end *skeinv1.ExportPartEnd) error {
	part := r.description
	part.Namespace = end.GetNamespace()
	part.Claims = end.GetClaims()
	part.Unfrozen = end.GetUnfrozen()
	part.Damaged = damagedClaimsOf(end)
	if part.Kind == HostPath {
		part.Path = savedPathOf(end.GetPath())
	}
	if !bytes.Equal(end.GetSha256(), r.part.refs.Sum(nil)) {
		return fmt.Errorf("%s was damaged in transit", part)
	}

	r.part.End(part)
	r.part = nil
	return nil
}
