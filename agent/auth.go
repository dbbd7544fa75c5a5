package agent

import (
	"context"
	"crypto"
	"errors"
	"net/netip"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/sysinfo"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// An authGroup holds the node's identity, and renews its certificates.
type authGroup struct {
	cfg     *Config
	cluster later[clusterGroup]
	api     later[api.Server]

	id     *identity.Identity
	ranges networking.Ranges
}

// newAuth loads the node's identity, creating or joining a cluster if the node has none. It
// completes cfg with the settings that depend on the identity.
func newAuth(ctx context.Context, cfg *Config, cluster later[clusterGroup], api later[api.Server]) (*authGroup, error) {
	if !cfg.Advertise.IsValid() {
		addr, err := bootstrap.LocalAddress(ctx, cfg.Join)
		if err != nil {
			return nil, err
		}
		cfg.Advertise = netip.AddrPortFrom(addr, cfg.Listen.Port())
	}

	e := cfg.enrollment()
	e.Dial = cfg.Host.Network.Dial
	id, err := e.Identity(ctx)
	if err != nil {
		return nil, err
	}
	id.SetClock(cfg.Host.Now)
	ranges, err := bootstrap.RangesOf(id.Settings())
	if err != nil {
		return nil, err
	}

	cfg.Name = id.Name()
	cfg.Join = e.Join
	cfg.PodCIDR = ranges.Pods()
	cfg.ServiceCIDR = ranges.Services()
	return &authGroup{cfg: cfg, cluster: cluster, api: api, id: id, ranges: ranges}, nil
}

// renewCertificate maintains the certificate that this node presents to other nodes.
func (g *authGroup) renewCertificate(ctx context.Context) error {
	return identity.NewRenewer(g.id, g.renew, g.cfg.Logger).Run(ctx)
}

// renewServingCertificate maintains the certificate that this node presents to API clients. A voter
// signs its own, so it needs no leader.
func (g *authGroup) renewServingCertificate(ctx context.Context) error {
	store := g.cluster().replica.Store()
	watch := store.Changed(state.Selector{Kind: object.KindNode}, state.Selector{Kind: object.KindService, Namespace: networking.APIServiceNamespace})
	defer watch.Close()
	return identity.NewServingRenewer(g.id, identity.ServingConfig{
		Hosts: func() []string { return peer.ServingHosts(store, g.cfg.Name, g.ranges) }, Changed: watch.C(), Logger: g.cfg.Logger,
		Sign: func(ctx context.Context, key crypto.PublicKey) ([]byte, error) {
			if g.api().IsVoter() {
				return g.api().SignServing(ctx, g.cfg.Name, key)
			}
			return g.cluster().Renew(ctx, key)
		},
	}).Run(ctx)
}

// renew requests a new certificate for key.
func (g *authGroup) renew(ctx context.Context, key crypto.PublicKey) ([]byte, error) {
	if g.cfg.Host.Now().After(g.id.Expires()) {
		return nil, g.reattest(ctx)
	}
	return g.cluster().Renew(ctx, key)
}

// reattest obtains a new certificate after the old one has expired.
func (g *authGroup) reattest(ctx context.Context) error {
	var errs []error
	addrs := g.cluster().seeds(ctx)
	for _, p := range g.cluster().Peers() {
		addrs = append(addrs, p.Addr.String())
	}
	for _, addr := range addrs {
		err := g.id.Reattest(ctx, addr, g.cfg.Advertise.String(), g.cfg.Host.Network.Dial)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Joined reports whether this node already belongs to a cluster, in which case the agent can resume
// without --init or --join.
func Joined(cfg Config) bool { return bootstrap.Joined(cfg.DataDir) }

func identityDir(cfg Config) string { return bootstrap.IdentityDir(cfg.DataDir) }

func (c *Config) enrollment() *bootstrap.Enrollment {
	return &bootstrap.Enrollment{
		DataDir: c.DataDir, Name: c.Name, Advertise: c.Advertise, Format: c.Format, Init: c.Init, Join: c.Join, Token: c.Token,
		PodCIDR: c.PodCIDR, ServiceCIDR: c.ServiceCIDR, Pool: c.Addresses, Overlaps: c.overlaps(), Now: c.Host.Now, Logger: c.Logger,
	}
}

// overlaps returns the function that describes the overlaps between the host's networks and a
// cluster's ranges, or nil if they are not checked.
func (c *Config) overlaps() func(networking.Ranges) ([]string, error) {
	if c.HostNetworks == nil {
		return nil
	}
	return func(ranges networking.Ranges) ([]string, error) {
		networks, err := c.HostNetworks()
		site := bootstrap.Site{Networks: networks, RoutesPods: c.PodNetwork == "direct"}
		if c.RegistryDial == nil { // otherwise the node is isolated from the host's name servers
			for _, text := range containerspec.Nameservers(sysinfo.Resolv(false)) {
				if addr, err := netip.ParseAddr(text); err == nil {
					site.Nameservers = append(site.Nameservers, addr)
				}
			}
		}
		return site.Overlaps(ranges), err
	}
}
