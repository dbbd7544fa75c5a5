// Package notifications serves NotificationService, which manages notification targets and
// silences. Package notify decides what the targets receive.
package notifications

import (
	"context"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// The keys of a target's Secret.
const (
	keyURL      = "url"
	keyPassword = "password"
	keyCA       = "ca.crt"
)

// Server implements NotificationService.
type Server struct {
	*backend.Server
	skeinv1connect.UnimplementedNotificationServiceHandler
}

// New returns a Server.
func New(b *backend.Server) *Server { return &Server{Server: b} }

// Register registers NotificationService.
func (s *Server) Register(server *connect.Server) {
	skeinv1connect.RegisterNotificationServiceHandler(server, s)
}

func secretKey(t *cluster.NotificationTarget) state.Key {
	return state.Key{Kind: object.KindSecret, Namespace: ingress.SystemNamespace, Name: t.Spec.Secret}
}

// Send makes one attempt to deliver a message to a target. It works on any voter, and needs no
// leader.
func (s *Server) Send(ctx context.Context, t *cluster.NotificationTarget, m *delivery.Message) error {
	row, ok := s.Cfg.Consensus.Store().Get(secretKey(t))
	if !ok {
		return fmt.Errorf("secret %s/%s is missing; add the target again with --replace", ingress.SystemNamespace, t.Spec.Secret)
	}
	secret, err := object.OpenSecret(row, s.Cfg.Sealer)
	if err != nil {
		return err
	}
	target := delivery.Target{
		Type: t.Spec.Type, From: t.Spec.From, To: t.Spec.To,
		URL: string(secret.Data[keyURL]), Password: string(secret.Data[keyPassword]), CA: string(secret.Data[keyCA]),
	}
	return target.Send(ctx, s.Cfg.DialOutward, m)
}
