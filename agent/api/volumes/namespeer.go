package volumes

import (
	"context"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/consensus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ReportNames receives a node's report on its unassigned data and its records of projects.
func (p *volumePeerHandler) ReportNames(ctx context.Context, req *skeinv1.ReportNamesRequest) (*skeinv1.ReportNamesResponse, error) {
	if p.NameRegistry() == nil {
		return nil, consensus.ErrNotLeader
	}
	if count := len(req.GetUnassigned()) + len(req.GetProjects()) + len(req.GetStaged()); count > maxReportCopies {
		return nil, backend.BadRequest("the report lists too many volumes and projects (%d)", count)
	}
	return p.Cfg.Names.ReportNames(ctx, identity.PeerName(ctx), req)
}

// RecordRuns receives the images that a node is about to start.
func (p *volumePeerHandler) RecordRuns(ctx context.Context, req *skeinv1.RecordRunsRequest) (*skeinv1.RecordRunsResponse, error) {
	if p.NameRegistry() == nil {
		return nil, consensus.ErrNotLeader
	}
	return p.Cfg.Names.RecordRuns(ctx, identity.PeerName(ctx), req)
}

// StoreRuns stores the images that another node is about to start.
func (p *volumePeerHandler) StoreRuns(ctx context.Context, req *skeinv1.StoreRunsRequest) (*skeinv1.StoreRunsResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	if p.Cfg.Names == nil {
		return &skeinv1.StoreRunsResponse{}, nil
	}
	return p.Cfg.Names.StoreRuns(ctx, req)
}
