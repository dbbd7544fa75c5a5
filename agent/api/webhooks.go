package api

import (
	"context"
	"net"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/hookview"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/outward"
)

func newAdmitter(b *backend.Server) *webhook.Admitter {
	client := webhook.NewClient(webhook.ClientConfig{
		State: func() *state.Store { return b.Cfg.Consensus.Store() },
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			if dial := b.Cfg.DialOutward; dial != nil {
				return dial(ctx, network, address)
			}
			return outward.Dial(ctx, network, address)
		},
		NodeDown: b.Cfg.NodeDown,
	})
	return webhook.New(webhook.Config{
		Client: client, Views: hookview.New(b.Store.Definitions(), client.Call),
		Allowed: func(u authz.User, a authz.Attributes) bool { return b.Store.Authorizer().Allowed(u, a) },
	})
}
