package agent

import (
	"context"
	"crypto"

	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// renewServingCertificate maintains the certificate that this node presents to API clients. A voter
// signs its own, so it needs no leader.
func (a *Agent) renewServingCertificate(ctx context.Context) error {
	store := a.replica.Store()
	watch := store.Changed(state.Selector{Kind: object.KindNode}, state.Selector{Kind: object.KindService, Namespace: networking.APIServiceNamespace})
	defer watch.Close()
	return identity.NewServingRenewer(a.id, identity.ServingConfig{
		Hosts: func() []string { return peer.ServingHosts(store, a.cfg.Name, a.ranges) }, Changed: watch.C(), Logger: a.log,
		Sign: func(ctx context.Context, key crypto.PublicKey) ([]byte, error) {
			if a.api.IsVoter() {
				return a.api.SignServing(ctx, a.cfg.Name, key)
			}
			return a.cluster.Renew(ctx, key)
		},
	}).Run(ctx)
}
