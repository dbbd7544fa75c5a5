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

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/cluster/hostnet"
	"github.com/skein-dev/skein/agent/cluster/logrepair"
	"github.com/skein-dev/skein/agent/cluster/migrate"
	"github.com/skein-dev/skein/agent/cluster/snapshot"
	"github.com/skein-dev/skein/agent/cluster/watchdog"
	"github.com/skein-dev/skein/agent/node/sysinfo"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/observe/metrics"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/firewall"
)

// A clusterGroup holds the node's membership: its listeners, Raft, gossip and local state.
type clusterGroup struct {
	*cluster.Cluster
	cfg   *Config
	disks disks
	auth  *authGroup
	api   later[api.Server]

	generations *bootstrap.GenerationWatch
	ports       *hostnet.Ports
	stores      *consensus.Stores
	raftLog     raftLog
	raft        *consensus.Node
	replica     *consensus.Replica
	stateCopier *consensus.StateCopier
	load        *gossip.LoadCache
	gossip      *gossip.Gossip
	peers       peers
	format      *bootstrap.Format
}

// newCluster migrates the data directory, and opens the node's ports and Raft stores. The caller
// must close the result.
func newCluster(ctx context.Context, cfg *Config, disks disks, auth *authGroup, api later[api.Server]) (*clusterGroup, error) {
	g := &clusterGroup{cfg: cfg, disks: disks, auth: auth, api: api}
	if err := g.open(ctx); err != nil {
		warnUnclosed(cfg, g.close())
		return nil, err
	}
	return g, nil
}

// open acquires the group's resources.
func (g *clusterGroup) open(ctx context.Context) error {
	if err := bootstrap.MigrateFiles(migrate.Dirs{Data: g.cfg.DataDir, Snapshots: g.cfg.SnapshotDir}); err != nil {
		return err
	}
	if _, err := bootstrap.ResolveGeneration(g.cfg.DataDir, g.auth.id); err != nil {
		return err
	}
	g.generations = bootstrap.NewGenerationWatch(g.cfg.DataDir, g.auth.id, g.cfg.Host.Network.Dial, g.cfg.Logger)
	g.Cluster = cluster.New(cluster.Config{Identity: g.auth.id, Dial: g.cfg.Host.Network.Dial, Refused: g.generations.Refused, Logger: g.cfg.Logger})
	if err := g.guardAPI(); err != nil {
		return err
	}

	var err error
	if g.ports, err = hostnet.Listen(ctx, g.cfg.Host.Network, g.cfg.Listen, g.auth.id, g.Verify, g.cfg.Logger); err != nil {
		return err
	}
	g.ports.Mux.Listener(identity.ProtoClient) // clients that connect early wait instead of being rejected

	for _, open := range []func() error{g.openConsensus, g.openStateCopy, g.openGossip} {
		if err := open(); err != nil {
			return err
		}
	}
	g.format = &bootstrap.Format{
		Name: g.cfg.Name, DataDir: g.cfg.DataDir, Newest: g.cfg.Format, Raft: g.raft, Replica: g.replica, Write: g.disks.data.Do, SupportedBy: g.nodeFormat, Answers: prober{g}.Answers, Logger: g.cfg.Logger,
	}
	return nil
}

func (g *clusterGroup) close() error {
	var errs []error
	if g.ports != nil {
		errs = append(errs, g.ports.Close())
	}
	if g.stores != nil {
		errs = append(errs, g.stores.Close())
	}
	return errors.Join(errs...)
}

// guardAPI closes the API's port to other machines or opens it. It must precede the listeners.
func (g *clusterGroup) guardAPI() error {
	switch {
	case !g.cfg.Host.Firewall:
		return nil
	case g.cfg.LocalAPI:
		return firewall.RestrictAPI(g.cfg.Listen.Port())
	default:
		return firewall.OpenAPI()
	}
}

// commitTimeout bounds how long followers take to learn of the last commit in an idle cluster.
// Components that act on commits follow the leader's change stream, so the delay affects only the
// reads that are served while there is no leader. Notifying the followers makes up a third of an
// idle leader's work.
const commitTimeout = 250 * time.Millisecond

// openConsensus opens the Raft stores, the Raft node and the local state.
func (g *clusterGroup) openConsensus() error {
	err := g.openStores()
	if err != nil {
		return err
	}
	intact := g.raftLog.damage == nil
	transport := consensus.NewTransport(consensus.TransportConfig{
		Name: g.cfg.Name, Listener: g.ports.Mux.Listener(identity.ProtoRaft), Logger: g.cfg.Logger,
		Allow: func(net.Conn) bool { return intact },
		Dial: func(ctx context.Context, name string) (net.Conn, error) {
			return g.Dial(ctx, identity.ProtoRaft, name)
		},
	})
	timeout := consensus.ElectionTimeout()
	g.raft, err = consensus.Open(consensus.Config{
		Name: g.cfg.Name, Log: g.stores.Log, Stable: g.stores.Stable, Snapshots: g.stores.Snapshots,
		Transport: transport, Logger: g.cfg.Logger, Bootstrap: intact && bootstrap.Unseeded(g.cfg.DataDir),
		HeartbeatTimeout: timeout, ElectionTimeout: timeout, LeaderLeaseTimeout: timeout,
		CommitTimeout: commitTimeout, Writes: g.disks.data.Write,
	})
	if err != nil {
		return fmt.Errorf("open consensus: %w", err)
	}
	g.disks.data.ProbeWhile(g.raft.IsLeader)
	g.disks.data.TouchEvery(g.touchInterval)
	g.disks.volumes.TouchEvery(g.touchInterval)
	g.replica = consensus.NewReplica(consensus.ReplicaConfig{
		Path: filepath.Join(g.cfg.DataDir, bootstrap.ReplicaFile), Source: g.Source, Logger: g.cfg.Logger, Writes: g.disks.data.Write,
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
			{Kind: object.KindPod, Index: object.NodeIndex(g.cfg.Name)},
			{Kind: object.KindVolumeAssignment, Index: object.NodeIndex(g.cfg.Name)},
		},
	})
	return nil
}

// openStateCopy creates the component that keeps a voter's second copy of the cluster state.
func (g *clusterGroup) openStateCopy() (err error) {
	path := filepath.Join(g.cfg.DataDir, bootstrap.StateCopyFile)
	g.stateCopier, err = consensus.NewStateCopier(g.raft, path, g.auth.id.Generation().Number)
	return err
}

// openGossip creates this node's gossip member.
func (g *clusterGroup) openGossip() error {
	var incarnation uint64
	err := g.disks.data.Do(func() (err error) {
		if err := disk.MakeRoom(g.cfg.DataDir, disk.Urgent); err != nil {
			g.cfg.Logger.Warn("cannot make room on the full disk", "err", err)
		}
		incarnation, err = bootstrap.NextIncarnation(g.cfg.DataDir, g.cfg.Host.Now())
		return err
	})
	if err != nil {
		return fmt.Errorf("increment incarnation number: %w", err)
	}
	g.load = gossip.NewLoadCache(g.cfg.Host.Load(*g.cfg), g.cfg.Logger)
	g.gossip, err = gossip.New(gossip.Config{
		Name: g.cfg.Name, Advertise: g.cfg.Advertise, Incarnation: incarnation,
		Packets: g.ports.Packets, Streams: g.ports.Mux.Listener(identity.ProtoGossip),
		Dial: func(ctx context.Context, name string, addr netip.AddrPort) (net.Conn, error) {
			return g.DialAt(ctx, addr, identity.ProtoGossip, name)
		},
		DialPacket: g.cfg.Host.Network.DialPacket,
		ProbeTCP:   g.cfg.Host.Network.ProbeTCP,
		Keys:       g.auth.id.GossipKeys(),
		Meta: func() gossip.Meta {
			return gossip.Meta{Format: g.cfg.Format, Incarnation: incarnation, Load: g.load.Load()}
		},
		Known:  g.Knows,
		Domain: g.Zone,
		Peers:  g.gossipPeers,
		Report: g.suspect,
		Sign:   g.auth.id.Claim,
		Verify: g.VerifyClaim,
		Logger: g.cfg.Logger,
	})
	if err != nil {
		return fmt.Errorf("open gossip: %w", err)
	}
	g.Connect(cluster.Parts{
		Raft: g.raft, Replica: g.replica, Gossip: g.gossip, Recheck: g.ports.Mux.Recheck,
		LogDamaged: g.raftLog.damage != nil, Alone: g.raftLog.fallback.Alone,
	})
	g.peers = peers{g.Cluster, g.gossip}
	return nil
}

// raftLog is the condition of the Raft stores when the agent started.
type raftLog struct {
	damage   *consensus.DamageError // nil if they are intact
	fallback logrepair.Fallback
}

// damageText returns "" if the stores are intact.
func (l *raftLog) damageText() string {
	if l.damage == nil {
		return ""
	}
	return l.damage.Summary()
}

func (g *clusterGroup) raftDir() string { return filepath.Join(g.cfg.DataDir, bootstrap.RaftDir) }

// openStores opens the Raft stores. If they are damaged, the agent runs without them, like a node
// that is no Raft member.
func (g *clusterGroup) openStores() error {
	var err error
	evidence := bootstrap.LogEvidence(g.cfg.DataDir, g.auth.id, g.auth.id.Generation())
	g.stores, err = g.cfg.Host.Stores(g.raftDir(), evidence, g.cfg.Logger)
	if err == nil {
		return nil
	}
	if !errors.As(err, &g.raftLog.damage) {
		return fmt.Errorf("open Raft log: %w", err)
	}
	g.stores = consensus.EmptyStores()

	salvage, err := consensus.ReadSalvage(g.raftDir(), filepath.Join(g.cfg.DataDir, bootstrap.StateCopyFile), g.auth.id.Generation().Number)
	if err != nil {
		g.cfg.Logger.Warn("cannot read the cluster state from the damaged Raft log", "err", err)
		salvage = new(consensus.Salvage)
	}
	g.raftLog.fallback = logrepair.NewFallback(g.cfg.Name, StoredReplica(g.cfg.DataDir), salvage.Copy, len(g.auth.id.Peers()) > 0)
	return nil
}

// maintainLog replaces a damaged Raft log, and watches an intact one. The agent restarts if it
// returns an error.
func (g *clusterGroup) maintainLog(ctx context.Context) error {
	repairer := logrepair.New(logrepair.Config{Dir: g.raftDir(), Damage: g.raftLog.damage, Cluster: g.Cluster, Write: g.disks.data.Do, Logger: g.cfg.Logger})
	watch := func(ctx context.Context) error { return g.stores.Watch(ctx, g.raft) }
	return together(repairer.Run, watch)(ctx)
}

// mirrorsMayStart returns a channel that is closed when the local state is recent enough for
// mirrored volumes.
func (g *clusterGroup) mirrorsMayStart() <-chan struct{} {
	if !g.raftLog.fallback.Mirrors {
		return g.replica.SyncedC()
	}
	now := make(chan struct{})
	close(now)
	return now
}

// abandonLog ensures that the damaged log is not used again, even if the damage disappears.
func (g *clusterGroup) abandonLog() error {
	return g.disks.data.Do(func() error { return consensus.AbandonStores(g.raftDir()) })
}

// Intervals at which an otherwise idle disk is probed with a write. The interval is shorter while
// the node has Pods, because Pods may write at any time.
const (
	touchIntervalWithPods = 5 * time.Second
	touchIntervalIdle     = time.Minute
)

func (g *clusterGroup) touchInterval() time.Duration {
	if len(g.replica.Store().List(object.KindPod, "", object.NodeIndex(g.cfg.Name))) > 0 {
		return touchIntervalWithPods
	}
	return touchIntervalIdle
}

// seed writes the initial objects of a new cluster.
func (g *clusterGroup) seed(ctx context.Context, term uint64) error {
	seed := bootstrap.Seed{
		DataDir: g.cfg.DataDir, Identity: g.auth.id, Format: g.cfg.Format, Raft: g.raft, Pool: g.cfg.Addresses, OnCreated: g.announce, Now: g.cfg.Host.Now,
		Node: func(uid string, now time.Time) *corev1.Node {
			return peer.NewNode(g.cfg.Name, identity.Fingerprint(g.auth.id.Public()), g.cfg.Advertise, uid, now)
		},
	}
	return seed.Write(ctx, term)
}

// announce prints the command that joins other nodes to a new cluster.
func (g *clusterGroup) announce(ctx context.Context) {
	g.cfg.Logger.Info("cluster created", "node", g.cfg.Name, "addr", g.cfg.Advertise)
	token, err := g.api().Issue(ctx, &skeinv1.CreateTokenRequest{Description: "created with the cluster"})
	if err != nil {
		g.cfg.Logger.Warn("cannot create join token", "err", err)
		return
	}
	g.cfg.Announcement("Created a new cluster. To add a node, run this command on it:\n\n    " + token.GetJoinCommand() +
		"\n\nThe token is valid for 24 hours. To create another, run \"skein token create\".")
}

// seeds resolves the configured join addresses. They remain useful after the node has joined: if
// every node's address changes, they are the only way to find the cluster.
func (g *clusterGroup) seeds(ctx context.Context) []string {
	return bootstrap.JoinAddresses(ctx, g.cfg.Join, g.cfg.Logger)
}

// joinGossip contacts the other nodes. Gossip keeps trying after a failure.
func (g *clusterGroup) joinGossip(ctx context.Context) error {
	addrs := g.seeds(ctx) // configured addresses go first, because each stale address costs seconds
	for _, p := range g.Peers() {
		addrs = append(addrs, p.Addr.String())
	}
	if len(addrs) > 0 {
		if n, err := g.gossip.Join(ctx, addrs); n == 0 && err != nil && ctx.Err() == nil {
			g.cfg.Logger.Warn("cannot reach any other node; retrying", "err", err)
		}
	}
	return nil
}

// watchGeneration stops the agent if this node was removed, or if the cluster was recovered
// without it.
func (g *clusterGroup) watchGeneration(ctx context.Context) error {
	return g.generations.Run(ctx, g.Enrolled)
}

// watchKeys keeps the gossip keys and the recorded stored format in sync with the cluster's
// keyring.
func (g *clusterGroup) watchKeys(ctx context.Context) error {
	watch := g.replica.Store().Changed(state.Selector{Kind: object.KindKeyring})
	defer watch.Close()
	for {
		if err := g.applyKeys(); err != nil {
			g.cfg.Logger.Error("cannot apply gossip keys", "err", err)
		}
		if err := g.format.Persist(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		}
	}
}

func (g *clusterGroup) applyKeys() error {
	keys, err := bootstrap.GossipKeys(g.replica.Store())
	if err != nil || len(keys) == 0 {
		return err
	}
	return errors.Join(g.auth.id.SetGossipKeys(keys), g.gossip.SetKeys(keys))
}

// writeSnapshots periodically writes snapshots of this node's store. Every voter with a snapshot
// directory writes snapshots independently, so that losing one node does not lose them all.
func (g *clusterGroup) writeSnapshots(ctx context.Context) error {
	if g.cfg.SnapshotDir == "" {
		return nil
	}
	return snapshot.New(snapshot.Config{
		Dir: g.cfg.SnapshotDir, Interval: g.cfg.SnapshotEvery, Keep: g.cfg.SnapshotKeep, Logger: g.cfg.Logger,
		Index: func() (uint64, bool) {
			_, isVoter := g.Member()
			return g.raft.Store().Index(), isVoter && g.raft.CaughtUp()
		},
		Write: func(ctx context.Context, w io.Writer) error {
			passphrase, err := snapshot.Passphrase(g.cfg.SnapshotPassphraseFile)
			if err == nil {
				_, err = g.api().WriteSnapshot(ctx, w, passphrase)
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
func (g *clusterGroup) electingItself() bool {
	if g.raftLog.damage != nil {
		return false
	}
	if !g.raft.Running() || bootstrap.Unseeded(g.cfg.DataDir) {
		return true
	}
	members, _, err := g.raft.Members()
	otherVoter := func(m consensus.Member) bool { return m.Voter && m.Name != g.cfg.Name }
	return err == nil && !slices.ContainsFunc(members, otherVoter) && !g.raft.IsLeader()
}

// watchdog sends heartbeats to the shim for as long as the agent is responsive.
func (g *clusterGroup) watchdog(ctx context.Context) error {
	return watchdog.Run(ctx, watchdog.Config{Notify: g.cfg.Heartbeat, Socket: g.cfg.Socket, Starting: g.electingItself, Logger: g.cfg.Logger, Check: func() {
		g.gossip.Members()
		g.LeaderChanged()
	}})
}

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

// prober probes a node, either directly or through a helper node.
type prober struct{ group *clusterGroup }

func (p prober) Probe(ctx context.Context, helper, node string, epoch uint64) (skeinv1.ProbeResult, error) {
	addr, ok := p.group.Addr(node)
	if !ok {
		return 0, fmt.Errorf("probe node %s: address unknown", node)
	}
	res, err := p.group.Client(helper).Probe(ctx, &skeinv1.ProbeRequest{Node: node, Addr: addr.String(), Epoch: epoch})
	return res.GetResult(), err
}

func (p prober) ProbeSelf(ctx context.Context, node string, epoch uint64) skeinv1.ProbeResult {
	addr, ok := p.group.Addr(node)
	if !ok {
		return skeinv1.ProbeResult_PROBE_RESULT_UNSPECIFIED
	}
	return p.group.peers.Probe(ctx, node, addr, epoch)
}

// Answers reports whether a node's agent responds to an RPC from this node.
func (p prober) Answers(ctx context.Context, node string) bool {
	_, err := p.group.Client(node).Leader(ctx, &skeinv1.LeaderRequest{})
	return err == nil
}

// suspect reports to the leader that this node suspects another, or no longer does.
func (g *clusterGroup) suspect(r gossip.Report) {
	g.Suspect(&skeinv1.SuspectRequest{
		Node: r.Node, Epoch: r.Incarnation, Cleared: r.Cleared, View: r.View, SilentMs: r.Silent.Milliseconds(),
		MachineSilent: r.HostSilent,
	})
}

// repeatSuspicions reports this node's suspicions to each new leader, until ctx is canceled.
func (g *clusterGroup) repeatSuspicions(ctx context.Context) error {
	changed := g.LeaderChanged()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}

		changed = g.LeaderChanged()
		g.gossip.LeaderChanged()
	}
}

// gossipPeers lists all other nodes.
func (g *clusterGroup) gossipPeers() []gossip.Peer {
	var out []gossip.Peer
	for _, p := range g.Peers() {
		out = append(out, gossip.Peer(p))
	}
	return out
}

// nodeDown reports whether gossip suspects that a node has failed.
func (g *clusterGroup) nodeDown(name string) bool {
	m, ok := g.gossip.Member(name)
	return ok && m.State != gossip.StateAlive
}

// nodeLoad returns the CPU or memory usage that a node gossips, whichever is higher.
func (g *clusterGroup) nodeLoad(name string) (float64, bool) {
	m, ok := g.gossip.Member(name)
	if !ok || m.State != gossip.StateAlive {
		return 0, false
	}
	return max(fraction(m.Meta.Load.CPU), fraction(m.Meta.Load.Memory)), true
}

// nodeDiskFree returns the free bytes of a node's disk, as gossiped by that node.
func (g *clusterGroup) nodeDiskFree(name string) (int64, bool) {
	m, ok := g.gossip.Member(name)
	if !ok || m.State != gossip.StateAlive || m.Meta.Load.DiskMB == 0 {
		return 0, false
	}
	return int64((1-fraction(m.Meta.Load.Disk))*float64(m.Meta.Load.DiskMB)) << 20, true
}

// nodeFormat returns the newest stored format that a node supports, and whether the node is alive.
func (g *clusterGroup) nodeFormat(name string) (format uint32, alive bool) {
	m, ok := g.gossip.Member(name)
	return m.Meta.Format, ok && m.State == gossip.StateAlive
}

// pressures returns the host's resource shortages and disk problems, keyed by Node condition type.
func (g *clusterGroup) pressures() map[string]string {
	load := g.load.Load()
	return sysinfo.Pressures(uint16(load.Disk), uint16(load.Memory), g.disks.data.Problems())
}

// peerMetrics returns the gossip state of the other nodes.
func (g *clusterGroup) peerMetrics() []metrics.Peer {
	var out []metrics.Peer
	for _, m := range g.gossip.Members() {
		if m.Name != g.cfg.Name {
			out = append(out, metrics.Peer{Name: m.Name, State: m.State.String(), RoundTrip: g.gossip.RoundTrip(m.Name)})
		}
	}
	return out
}

func (g *clusterGroup) votersByReach() (reachable, unreachable []string) {
	members, _, err := g.raft.Members()
	if err != nil {
		return nil, nil // Raft is shutting down
	}
	health := g.peers.Health()
	for _, m := range members {
		switch {
		case !m.Voter:
		case m.Name == g.cfg.Name || health[m.Name].State == "alive":
			reachable = append(reachable, m.Name)
		default:
			unreachable = append(unreachable, m.Name)
		}
	}
	slices.Sort(reachable)
	slices.Sort(unreachable)
	return reachable, unreachable
}

func fraction(p gossip.Permille) float64 { return float64(p) / 1000 }
