package backend

import (
	"context"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Router reports on this node's HTTP router.
type Router interface {
	Status(ctx context.Context, req *skeinv1.RouterStatusRequest) (*skeinv1.RouterStatusResponse, error)
}

// Activity measures the use of Services and Ingresses through this node. On the leader, it also
// wakes their workloads.
type Activity interface {
	RouterRequests(ctx context.Context, req *skeinv1.RouterRequestsRequest) (*skeinv1.RouterRequestsResponse, error)
	ServiceActivity(ctx context.Context, req *skeinv1.ServiceActivityRequest) (*skeinv1.ServiceActivityResponse, error)
	AwaitClosure(ctx context.Context, req *skeinv1.AwaitClosureRequest) error
	WakeService(ctx context.Context, req *skeinv1.WakeServiceRequest) (*skeinv1.WakeServiceResponse, error)
}

// routerCallTimeout bounds a request for a router's status, including the time that the router
// waits to reach the requested log index.
const routerCallTimeout = 8 * time.Second

// RouterOn returns the status of the router on any node, including this one.
func (s *Server) RouterOn(ctx context.Context, node string, req *skeinv1.RouterStatusRequest) (*skeinv1.RouterStatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, routerCallTimeout)
	defer cancel()
	switch {
	case node != s.Cfg.Name:
		return s.Cfg.Peers.Router(node).RouterStatus(ctx, req)
	case s.Cfg.Router == nil:
		return &skeinv1.RouterStatusResponse{}, nil
	}
	return s.Cfg.Router.Status(ctx, req)
}
