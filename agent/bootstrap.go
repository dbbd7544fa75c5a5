package agent

import (
	"context"
	"crypto"
	"errors"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/sysinfo"
	"github.com/skein-dev/skein/agent/object/networking"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/preflight"
)

// Check validates cfg without changing anything on the host.
func Check(cfg Config) error {
	if err := cfg.check(); err != nil {
		return err
	}
	return cfg.enrollment().Check()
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

// identify loads the node's identity, creating or joining a cluster if the node has none.
func (a *Agent) identify(ctx context.Context) error {
	e := a.cfg.enrollment()
	e.Dial = a.cfg.Host.Network.Dial
	var err error
	if a.id, err = e.Identity(ctx); err != nil {
		return err
	}
	a.cfg.Name, a.cfg.Join = a.id.Name(), e.Join
	a.id.SetClock(a.cfg.Host.Now)
	a.ranges, err = bootstrap.RangesOf(a.id.Settings())
	return err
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

// seed writes the initial objects of a new cluster.
func (a *Agent) seed(ctx context.Context, term uint64) error {
	seed := bootstrap.Seed{
		DataDir: a.cfg.DataDir, Identity: a.id, Format: a.cfg.Format, Raft: a.raft, Pool: a.cfg.Addresses, OnCreated: a.announce, Now: a.cfg.Host.Now,
		Node: func(uid string, now time.Time) *corev1.Node {
			return peer.NewNode(a.cfg.Name, identity.Fingerprint(a.id.Public()), a.cfg.Advertise, uid, now)
		},
	}
	return seed.Write(ctx, term)
}

// announce prints the command that joins other nodes to a new cluster.
func (a *Agent) announce(ctx context.Context) {
	a.log.Info("cluster created", "node", a.cfg.Name, "addr", a.cfg.Advertise)
	token, err := a.api.Issue(ctx, &skeinv1.CreateTokenRequest{Description: "created with the cluster"})
	if err != nil {
		a.log.Warn("cannot create join token", "err", err)
		return
	}
	a.cfg.Announcement("Created a new cluster. To add a node, run this command on it:\n\n    " + token.GetJoinCommand() +
		"\n\nThe token is valid for 24 hours. To create another, run \"skein token create\".")
}

// renew requests a new certificate for key.
func (a *Agent) renew(ctx context.Context, key crypto.PublicKey) ([]byte, error) {
	if a.cfg.Host.Now().After(a.id.Expires()) {
		return nil, a.reattest(ctx)
	}
	return a.cluster.Renew(ctx, key)
}

// CheckHost returns a UsageError if the host lacks a prerequisite for running Pods.
func CheckHost(cfg Config) error { return bootstrap.CheckHost(cfg.preflight()) }

// CheckListen returns an error if the agent cannot listen on its address. It must not be called
// while an agent runs. See [bootstrap.CheckListen].
func CheckListen(cfg Config) error { return bootstrap.CheckListen(cfg.DataDir, cfg.Listen) }

func (c *Config) preflight() preflight.Config {
	return preflight.Config{DataDir: c.DataDir, VXLAN: c.PodNetwork != "direct" && !c.EncryptPods}
}

// seeds resolves the configured join addresses. They remain useful after the node has joined: if
// every node's address changes, they are the only way to find the cluster.
func (a *Agent) seeds(ctx context.Context) []string {
	return bootstrap.JoinAddresses(ctx, a.cfg.Join, a.log)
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

// watchGeneration stops the agent if this node was removed, or if the cluster was recovered
// without it.
func (a *Agent) watchGeneration(ctx context.Context) error {
	return a.generations.Run(ctx, a.cluster.Enrolled)
}
