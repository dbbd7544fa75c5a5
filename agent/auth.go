package agent

import (
	"context"
	"crypto"
	"errors"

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

// renew requests a new certificate for key.
func (a *Agent) renew(ctx context.Context, key crypto.PublicKey) ([]byte, error) {
	if a.cfg.Host.Now().After(a.id.Expires()) {
		return nil, a.reattest(ctx)
	}
	return a.cluster.Renew(ctx, key)
}

// reattest obtains a new certificate after the old one has expired.
func (a *Agent) reattest(ctx context.Context) error {
	var errs []error
	addrs := a.seeds(ctx)
	for _, p := range a.cluster.Peers() {
		addrs = append(addrs, p.Addr.String())
	}
	for _, addr := range addrs {
		err := a.id.Reattest(ctx, addr, a.cfg.Advertise.String(), a.cfg.Host.Network.Dial)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
