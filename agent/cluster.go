package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/cluster/snapshot"
	"github.com/skein-dev/skein/agent/cluster/watchdog"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/sysinfo"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/release"
	mirrorprocess "github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/preflight"
)

// Check validates cfg without changing anything on the host.
func Check(cfg Config) error {
	if err := cfg.check(); err != nil {
		return err
	}
	if err := cfg.enrollment().Check(); err != nil {
		return err
	}
	return bootstrap.CheckProcesses(cfg.ShimDir, mirrorprocess.Find(mirrorConfig(cfg).RunDir))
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
	a.cfg.Name = a.id.Name()
	a.cfg.Join = e.Join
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

// watchGeneration stops the agent if this node was removed, or if the cluster was recovered
// without it.
func (a *Agent) watchGeneration(ctx context.Context) error {
	return a.generations.Run(ctx, a.cluster.Enrolled)
}

// openConsensus opens the Raft stores, the Raft node and the local state.
func (a *Agent) openConsensus() error {
	err := a.openStores()
	if err != nil {
		return err
	}
	intact := a.raftLog.damage == nil
	transport := consensus.NewTransport(consensus.TransportConfig{
		Name: a.cfg.Name, Listener: a.ports.Mux.Listener(identity.ProtoRaft), Logger: a.log,
		Allow: func(net.Conn) bool { return intact },
		Dial: func(ctx context.Context, name string) (net.Conn, error) {
			return a.cluster.Dial(ctx, identity.ProtoRaft, name)
		},
	})
	timeout := consensus.ElectionTimeout()
	a.raft, err = consensus.Open(consensus.Config{
		Name: a.cfg.Name, Log: a.stores.Log, Stable: a.stores.Stable, Snapshots: a.stores.Snapshots,
		Transport: transport, Logger: a.log, Bootstrap: intact && bootstrap.Unseeded(a.cfg.DataDir),
		HeartbeatTimeout: timeout, ElectionTimeout: timeout, LeaderLeaseTimeout: timeout,
		CommitTimeout: commitTimeout, Writes: a.disk.Write,
	})
	if err != nil {
		return fmt.Errorf("open consensus: %w", err)
	}
	a.disk.ProbeWhile(a.raft.IsLeader)
	a.disk.TouchEvery(a.touchInterval)
	a.volumesDisk.TouchEvery(a.touchInterval)
	a.replica = consensus.NewReplica(consensus.ReplicaConfig{
		Path: filepath.Join(a.cfg.DataDir, bootstrap.ReplicaFile), Source: a.cluster.Source, Logger: a.log, Writes: a.disk.Write,
		Selectors: []state.Selector{
			{Kind: object.KindNode},
			{Kind: object.KindImage},
			{Kind: object.KindKeyring},
			{Kind: object.KindService},
			{Kind: object.KindEndpointSlice},
			{Kind: object.KindResolvedNetworkPolicy},
			{Kind: object.KindAddressPool},
			{Kind: object.KindRouter},
			{Kind: object.KindSite},
			{Kind: object.KindTLSCertificate},
			{Kind: object.KindGatewayAddress},
			{Kind: release.KindClosure},
			{Kind: object.KindProjectPlacement},
			{Kind: listing.KindListing},
			{Kind: object.KindDockerProject},
			{Kind: object.KindProjectNetwork},
			{Kind: object.KindDockerNetwork},
			{Kind: object.KindPod, Index: object.NodeIndex(a.cfg.Name)},
			{Kind: object.KindVolumeAssignment, Index: object.NodeIndex(a.cfg.Name)},
		},
	})
	return nil
}

// openGossip creates this node's gossip member.
func (a *Agent) openGossip() error {
	var incarnation uint64
	err := a.disk.Do(func() (err error) {
		if err := disk.MakeRoom(a.cfg.DataDir, disk.Urgent); err != nil {
			a.log.Warn("cannot make room on the full disk", "err", err)
		}
		incarnation, err = bootstrap.NextIncarnation(a.cfg.DataDir, a.cfg.Host.Now())
		return err
	})
	if err != nil {
		return fmt.Errorf("increment incarnation number: %w", err)
	}
	a.load = gossip.NewLoadCache(a.cfg.Host.Load(a.cfg), a.log)
	a.gossip, err = gossip.New(gossip.Config{
		Name: a.cfg.Name, Advertise: a.cfg.Advertise, Incarnation: incarnation,
		Packets: a.ports.Packets, Streams: a.ports.Mux.Listener(identity.ProtoGossip),
		Dial: func(ctx context.Context, name string, addr netip.AddrPort) (net.Conn, error) {
			return a.cluster.DialAt(ctx, addr, identity.ProtoGossip, name)
		},
		DialPacket: a.cfg.Host.Network.DialPacket,
		ProbeTCP:   a.cfg.Host.Network.ProbeTCP,
		Keys:       a.id.GossipKeys(),
		Meta: func() gossip.Meta {
			return gossip.Meta{Format: a.cfg.Format, Incarnation: incarnation, Load: a.load.Load()}
		},
		Known:  a.cluster.Knows,
		Domain: a.cluster.Zone,
		Peers:  a.gossipPeers,
		Report: a.suspect,
		Sign:   a.id.Claim,
		Verify: a.cluster.VerifyClaim,
		Logger: a.log,
	})
	if err != nil {
		return fmt.Errorf("open gossip: %w", err)
	}
	a.cluster.Connect(cluster.Parts{
		Raft: a.raft, Replica: a.replica, Gossip: a.gossip, Recheck: a.ports.Mux.Recheck,
		LogDamaged: a.raftLog.damage != nil, Alone: a.raftLog.fallback.Alone,
	})
	a.peers = peers{a.cluster, a.gossip}
	return nil
}

// commitTimeout bounds how long followers take to learn of the last commit in an idle cluster.
// Components that act on commits follow the leader's change stream, so the delay affects only the
// reads that are served while there is no leader. Notifying the followers makes up a third of an
// idle leader's work.
const commitTimeout = 250 * time.Millisecond

// peers gives the API access to other agents.
type peers struct {
	*cluster.Cluster
	gossip *gossip.Gossip
}

// Probe probes a node from this node.
func (p peers) Probe(ctx context.Context, node string, addr netip.AddrPort, _ uint64) skeinv1.ProbeResult {
	switch p.gossip.Probe(ctx, node, addr).Outcome {
	case gossip.Alive:
		return skeinv1.ProbeResult_PROBE_RESULT_ALIVE
	case gossip.AgentGone:
		return skeinv1.ProbeResult_PROBE_RESULT_AGENT_GONE
	case gossip.Silent:
		return skeinv1.ProbeResult_PROBE_RESULT_SILENT
	case gossip.Unknown:
	}
	return skeinv1.ProbeResult_PROBE_RESULT_UNSPECIFIED
}

// Health returns each node's health according to gossip.
func (p peers) Health() map[string]backend.Health {
	voters := map[string]bool{}
	if members, _, err := p.Consensus().Node.Members(); err == nil {
		for _, m := range members {
			voters[m.Name] = m.Voter
		}
	}
	out := map[string]backend.Health{}
	for _, m := range p.gossip.Members() {
		h := backend.Health{
			State: m.State.String(), Voter: voters[m.Name] || p.Votes(m.Name), Seen: m.Since, Overloaded: m.Meta.Overloaded,
			CPU: fraction(m.Meta.Load.CPU), Memory: fraction(m.Meta.Load.Memory), Disk: fraction(m.Meta.Load.Disk),
		}
		out[m.Name] = h
	}
	return out
}

func fraction(p gossip.Permille) float64 { return float64(p) / 1000 }

// nodeDown reports whether gossip suspects that a node has failed.
func (a *Agent) nodeDown(name string) bool {
	m, ok := a.gossip.Member(name)
	return ok && m.State != gossip.StateAlive
}

// nodeLoad returns the CPU or memory usage that a node gossips, whichever is higher.
func (a *Agent) nodeLoad(name string) (float64, bool) {
	m, ok := a.gossip.Member(name)
	if !ok || m.State != gossip.StateAlive {
		return 0, false
	}
	return max(fraction(m.Meta.Load.CPU), fraction(m.Meta.Load.Memory)), true
}

// suspect reports to the leader that this node suspects another, or no longer does.
func (a *Agent) suspect(r gossip.Report) {
	a.cluster.Suspect(&skeinv1.SuspectRequest{
		Node: r.Node, Epoch: r.Incarnation, Cleared: r.Cleared, View: r.View, SilentMs: r.Silent.Milliseconds(),
		MachineSilent: r.HostSilent,
	})
}

// watchKeys keeps the gossip keys and the recorded stored format in sync with the cluster's
// keyring.
func (a *Agent) watchKeys(ctx context.Context) error {
	watch := a.replica.Store().Changed(state.Selector{Kind: object.KindKeyring})
	defer watch.Close()
	for {
		if err := a.applyKeys(); err != nil {
			a.log.Error("cannot apply gossip keys", "err", err)
		}
		if err := a.format.Persist(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		}
	}
}

func (a *Agent) applyKeys() error {
	keys, err := bootstrap.GossipKeys(a.replica.Store())
	if err != nil || len(keys) == 0 {
		return err
	}
	return errors.Join(a.id.SetGossipKeys(keys), a.gossip.SetKeys(keys))
}

// joinGossip contacts the other nodes and imports the demo images, if they are enabled. It then
// blocks until ctx is done.
func (a *Agent) joinGossip(ctx context.Context) error {
	addrs := a.seeds(ctx) // configured addresses go first, because each stale address costs seconds
	for _, p := range a.cluster.Peers() {
		addrs = append(addrs, p.Addr.String())
	}
	if len(addrs) > 0 {
		if n, err := a.gossip.Join(ctx, addrs); n == 0 && err != nil && ctx.Err() == nil {
			a.log.Warn("cannot reach any other node; retrying", "err", err)
		}
	}
	if a.cfg.DemoImages {
		if err := a.importDemoImages(ctx); err != nil && ctx.Err() == nil {
			a.log.Warn("cannot import demo images", "err", err)
		}
	}
	<-ctx.Done()
	return nil
}

// nodeFormat returns the newest stored format that a node supports, and whether the node is alive.
func (a *Agent) nodeFormat(name string) (format uint32, alive bool) {
	m, ok := a.gossip.Member(name)
	return m.Meta.Format, ok && m.State == gossip.StateAlive
}

// gossipPeers lists all other nodes.
func (a *Agent) gossipPeers() []gossip.Peer {
	var out []gossip.Peer
	for _, p := range a.cluster.Peers() {
		out = append(out, gossip.Peer(p))
	}
	return out
}

// writeSnapshots periodically writes snapshots of this node's store. Every voter with a snapshot
// directory writes snapshots independently, so that losing one node does not lose them all.
func (a *Agent) writeSnapshots(ctx context.Context) error {
	if a.cfg.SnapshotDir == "" {
		return nil
	}
	return snapshot.New(snapshot.Config{
		Dir: a.cfg.SnapshotDir, Interval: a.cfg.SnapshotEvery, Keep: a.cfg.SnapshotKeep, Logger: a.log,
		Index: func() (uint64, bool) {
			_, isVoter := a.cluster.Member()
			return a.raft.Store().Index(), isVoter && a.raft.CaughtUp()
		},
		Write: func(ctx context.Context, w io.Writer) error {
			passphrase, err := snapshot.Passphrase(a.cfg.SnapshotPassphraseFile)
			if err == nil {
				_, err = a.api.WriteSnapshot(ctx, w, passphrase)
			}
			return err
		},
	}).Run(ctx)
}

// StoredReplica returns the copy of the cluster state that an agent last wrote to its data
// directory. The store is empty if there is no readable copy. The agent may be running.
func StoredReplica(dataDir string) *state.Store {
	return consensus.NewReplica(consensus.ReplicaConfig{Path: filepath.Join(dataDir, bootstrap.ReplicaFile)}).Store()
}

// electingItself reports whether this node is the only voter and does not lead a complete cluster
// yet. That depends on no other node, so "systemctl start" can wait for it, and the next command
// finds a leader even on a slow host.
func (a *Agent) electingItself() bool {
	if a.raftLog.damage != nil {
		return false
	}
	if !a.raft.Running() || bootstrap.Unseeded(a.cfg.DataDir) {
		return true
	}
	members, _, err := a.raft.Members()
	otherVoter := func(m consensus.Member) bool { return m.Voter && m.Name != a.cfg.Name }
	return err == nil && !slices.ContainsFunc(members, otherVoter) && !a.raft.IsLeader()
}

// watchdog sends heartbeats to the shim for as long as the agent is responsive.
func (a *Agent) watchdog(ctx context.Context) error {
	return watchdog.Run(ctx, watchdog.Config{Notify: a.cfg.Heartbeat, Socket: a.cfg.Socket, Starting: a.electingItself, Logger: a.log, Check: func() {
		a.gossip.Members()
		a.cluster.LeaderChanged()
	}})
}
