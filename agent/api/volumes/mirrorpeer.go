package volumes

import (
	"context"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/consensus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ProposeMirror receives a change to a mirror record from the volume's primary.
func (p *volumePeerHandler) ProposeMirror(ctx context.Context, req *skeinv1.ProposeMirrorRequest) (*skeinv1.ProposeMirrorResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	const maxTerm = 64 // it is stored in the log
	if len(req.GetTerm()) > maxTerm {
		return nil, backend.BadRequest("the term is longer than %d bytes", maxTerm)
	}
	return p.Cfg.Copies.ProposeMirror(ctx, identity.PeerName(ctx), req)
}

// ReportMirrors receives a node's report on its copies of mirrored volumes.
func (p *volumePeerHandler) ReportMirrors(ctx context.Context, req *skeinv1.ReportMirrorsRequest) (*skeinv1.ReportMirrorsResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	if count := len(req.GetCopies()) + len(req.GetRetired()) + len(req.GetStaged()); count > maxReportCopies {
		return nil, backend.BadRequest("the report lists too many volumes (%d)", count)
	}
	return p.Cfg.Copies.ReportMirrors(ctx, identity.PeerName(ctx), req)
}

// JoinCut waits until all nodes of a snapshot have reached the caller's stage.
func (p *volumePeerHandler) JoinCut(ctx context.Context, req *skeinv1.JoinCutRequest) (*skeinv1.JoinCutResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	return p.Cfg.Copies.JoinCut(ctx, identity.PeerName(ctx), req)
}
