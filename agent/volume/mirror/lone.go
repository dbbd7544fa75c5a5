package mirror

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// A LoneLeader stands in for the leader on a cluster's only node, while its Raft log is damaged. It
// lets a volume with one copy start an epoch. The new record exists only in that copy, until the
// leader of the recovered cluster adopts it.
type LoneLeader struct {
	Node   string
	Images string // as in Config
	// BeforeChange is called before a record changes. It must ensure that the cluster continues only
	// in a new generation, because a leader of the present one would never accept that record.
	BeforeChange func() error
}

var errLone = errors.New("there is no leader")

// ProposeMirror applies a proposal to the record that the copy has stored.
func (l LoneLeader) ProposeMirror(_ context.Context, req *skeinv1.ProposeMirrorRequest) (*skeinv1.ProposeMirrorResponse, error) {
	meta, err := mirror.ReadMeta(mirror.Dir(filepath.Join(l.Images, req.GetVolume())))
	if err != nil {
		return nil, err
	}
	if len(meta.Record.Members) != 1 || meta.Blank {
		return nil, errLone
	}

	record, err := meta.Record.Accept(l.Node, storage.MirrorProposalOf(req))
	if err == nil {
		err = l.BeforeChange()
	}
	if err != nil && !errors.Is(err, mirrorstate.ErrConflict) {
		return nil, err
	}
	return &skeinv1.ProposeMirrorResponse{Record: storage.MirrorRecordMessage(record)}, nil
}

// ReportMirrors fails, so that the node removes nothing.
func (LoneLeader) ReportMirrors(context.Context, *skeinv1.ReportMirrorsRequest) (*skeinv1.ReportMirrorsResponse, error) {
	return nil, errLone
}

// JoinCut fails, because only a leader records snapshots.
func (LoneLeader) JoinCut(context.Context, *skeinv1.JoinCutRequest) (*skeinv1.JoinCutResponse, error) {
	return nil, errLone
}
