package peer

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/consensus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// routerHandler implements RouterPeerService.
type routerHandler struct {
	*Server
	skeinv1connect.UnimplementedRouterPeerServiceHandler
}

// RouterStatus returns the state of this node's router.
func (h *routerHandler) RouterStatus(ctx context.Context, req *skeinv1.RouterStatusRequest) (*skeinv1.RouterStatusResponse, error) {
	return h.RouterOn(ctx, h.Cfg.Name, req)
}

// RouterRequests counts the requests through this node's router.
func (h *routerHandler) RouterRequests(ctx context.Context, req *skeinv1.RouterRequestsRequest) (*skeinv1.RouterRequestsResponse, error) {
	if err := h.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return h.Cfg.Activity.RouterRequests(ctx, req)
}

// ServiceActivity reports the use of Services through this node.
func (h *routerHandler) ServiceActivity(ctx context.Context, req *skeinv1.ServiceActivityRequest) (*skeinv1.ServiceActivityResponse, error) {
	if err := h.RequireVoter(ctx); err != nil {
		return nil, err
	}
	resp, err := h.Cfg.Activity.ServiceActivity(ctx, req)
	if err != nil {
		return nil, backend.Errorf(connect.CodeUnavailable, backend.ExitFailed, "", "%v", err)
	}
	return resp, nil
}

// WakeService starts the sleeping workloads of a Service. Any node may have a client for it.
func (h *routerHandler) WakeService(ctx context.Context, req *skeinv1.WakeServiceRequest) (*skeinv1.WakeServiceResponse, error) {
	if !h.Cfg.Consensus.IsLeader() {
		return nil, consensus.ErrNotLeader
	}
	return h.Cfg.Activity.WakeService(ctx, req)
}

// AwaitClosure waits for this node to close or open a project. Any node may hold clients until it is open.
func (h *routerHandler) AwaitClosure(ctx context.Context, req *skeinv1.AwaitClosureRequest) (*skeinv1.AwaitClosureResponse, error) {
	if req.GetStep() != skeinv1.AwaitClosureRequest_STEP_OPEN {
		if err := h.RequireVoter(ctx); err != nil {
			return nil, err
		}
	}

	if err := h.Cfg.Activity.AwaitClosure(ctx, req); err != nil {
		return nil, backend.Errorf(connect.CodeUnavailable, backend.ExitFailed, "", "%v", err)
	}
	return &skeinv1.AwaitClosureResponse{}, nil
}
