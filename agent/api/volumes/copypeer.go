package volumes

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/internal/streamconn"
	"github.com/skein-dev/skein/consensus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// volumePeerHandler implements VolumePeerService.
type volumePeerHandler struct {
	*Server
	skeinv1connect.UnimplementedVolumePeerServiceHandler
}

// TakeCopy receives a replica of a volume that the caller owns.
func (p *volumePeerHandler) TakeCopy(ctx context.Context, stream skeinv1connect.VolumePeerServiceTakeCopyServerStream) error {
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	receive := func() ([]byte, error) {
		msg, err := stream.Receive()
		return msg.GetData(), err
	}
	send := func(data []byte) error { return stream.Send(&skeinv1.TakeCopyResponse{Data: data}) }
	conn := streamconn.New(receive, send, nil)
	if err := p.Cfg.Copies.Receive(ctx, identity.PeerName(ctx), first.GetVolume(), first.GetGeneration(), first.GetImages(), conn); err != nil {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "%v", err)
	}
	return nil
}

// maxReportCopies limits the number of entries in one report.
const maxReportCopies = 10_000

// ReportCopies records a node's report on the replicas of its volumes.
func (p *volumePeerHandler) ReportCopies(ctx context.Context, req *skeinv1.ReportCopiesRequest) (*skeinv1.ReportCopiesResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	if len(req.GetCopies()) > maxReportCopies {
		return nil, backend.BadRequest("the report lists too many replicas (%d)", len(req.GetCopies()))
	}
	return &skeinv1.ReportCopiesResponse{}, p.Cfg.Copies.RecordReports(ctx, identity.PeerName(ctx), req.GetCopies())
}

// CopyNow updates the replicas of a volume on this node.
func (p *volumePeerHandler) CopyNow(ctx context.Context, req *skeinv1.CopyNowRequest, stream skeinv1connect.VolumePeerServiceCopyNowServerStream) error {
	if err := p.RequireVoter(ctx); err != nil {
		return err
	}
	return p.Cfg.Copies.CopyNow(ctx, p.Cfg.Name, req.GetVolume(), stream.Send)
}
