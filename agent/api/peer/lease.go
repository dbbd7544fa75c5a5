package peer

import (
	"context"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/consensus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Lease grants the calling node leases on its own exclusive Pods and on pool addresses.
func (p *peerHandler) Lease(ctx context.Context, req *skeinv1.LeaseRequest) (*skeinv1.LeaseResponse, error) {
	if !p.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	if n := len(req.GetPods()) + len(req.GetAddresses()); n > maxReportPods {
		return nil, backend.BadRequest("too many leases requested (%d)", n)
	}
	if len(req.GetAddresses()) > 0 {
		addresses, err := p.Cfg.Duties.LeaseAddresses(ctx, identity.PeerName(ctx), req.GetAddresses())
		if err != nil || len(req.GetPods()) == 0 {
			return &skeinv1.LeaseResponse{Addresses: addresses}, err
		}
	}
	granted, err := p.Cfg.Duties.Lease(ctx, identity.PeerName(ctx), req.GetPods())
	if err != nil {
		return nil, err
	}
	return &skeinv1.LeaseResponse{Granted: granted}, nil
}
