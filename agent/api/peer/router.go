package peer

import (
	"context"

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
