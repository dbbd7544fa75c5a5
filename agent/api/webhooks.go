package api

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/hookview"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/store/aggregated"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/outward"
)

func newWebhookClient(b *backend.Server) *webhook.Client {
	return webhook.NewClient(webhook.ClientConfig{
		State: func() *state.Store { return b.Cfg.Consensus.Store() },
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			if dial := b.Cfg.DialOutward; dial != nil {
				return dial(ctx, network, address)
			}
			return outward.Dial(ctx, network, address)
		},
		NodeDown: b.Cfg.NodeDown,
	})
}

func newAdmitter(b *backend.Server, client *webhook.Client) *webhook.Admitter {
	return webhook.New(webhook.Config{
		Client: client, Views: hookview.New(b.Store.Definitions(), client.Call),
		Allowed:  func(u authz.User, a authz.Attributes) bool { return b.Store.Authorizer().Allowed(u, a) },
		Unsealed: func(row *state.Row) (*state.Row, error) { return b.Store.Unsealed(row) },
		Audit:    backend.NoteViolation,
	})
}

func newAggregatedClient(b *backend.Server, client *webhook.Client) *aggregated.Client {
	return aggregated.New(aggregated.Config{
		State: func() *state.Store { return b.Cfg.Consensus.Store() }, Definitions: b.Store.Definitions(), Services: client,
		Certificate: func(ctx context.Context) (*tls.Certificate, error) {
			ca, err := b.Cfg.Voting.Authority(ctx)
			if err != nil {
				return nil, fmt.Errorf("open the cluster's CA: %w", err)
			}
			return ca.NewFrontProxyCertificate(b.Cfg.Now())
		},
	})
}
