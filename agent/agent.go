// Package agent assembles skein's components into the agent that runs on each node. It contains
// only the wiring and the startup and shutdown order. All decision logic lives in other packages.
//
// Each group of components has one file, with a constructor whose parameters are the groups that it
// depends on. [New] calls the constructors in order.
package agent

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/consensus"
)

// An Agent runs all of skein's components on one node.
type Agent struct {
	cfg *Config

	disks   disks
	auth    *authGroup
	cluster *clusterGroup
	runtime *runtimeGroup
	network *networkGroup
	volume  *volumeGroup
	observe *observeGroup
	node    *nodeGroup
	leader  *leader.Leader
	api     *apiGroup
}

// A later returns a component that is created after the one that depends on it. It must not be
// called before the agent runs.
type later[T any] func() *T

// Run runs an agent until ctx is done. Pods keep running after it returns, unless it returns a
// RemovedError.
func Run(ctx context.Context, cfg Config) error {
	if bootstrap.Removed(cfg.DataDir) {
		return cleanUpRemoved(ctx, cfg)
	}
	a, err := New(ctx, cfg)
	if err != nil {
		return err
	}
	return a.Run(ctx)
}

// cleanUpRemoved finishes the cleanup of a removed node, in case the previous agent was
// interrupted. On success it returns a RemovedError.
func cleanUpRemoved(ctx context.Context, cfg Config) error {
	if err := cfg.check(); err != nil {
		return err
	}
	cfg.Host.setDefaults(cfg.Logger)
	driver, err := cfg.Host.Driver(cfg)
	if err != nil {
		return fmt.Errorf("open container runtime: %w", err)
	}
	if err := bootstrap.RemovePods(ctx, driver); err != nil {
		return err
	}
	if err := removeRouter(ctx, cfg, cfg.Host.Router(routerConfig(cfg))); err != nil {
		return err
	}
	volumes, err := cfg.Host.Volumes(cfg)
	if err != nil {
		return fmt.Errorf("open volume store: %w", err)
	}
	if err := errors.Join(killMirrors(cfg), bootstrap.RemoveVolumes(volumes), removeFileVersions(cfg), removeDirectorySnapshots(cfg)); err != nil {
		return err
	}
	if id, err := identity.Load(identityDir(cfg)); err == nil {
		cfg.Name = id.Name()
	}
	return &RemovedError{Node: cfg.Name}
}

// New acquires the agent's identity, ports, stores and container runtime. A node without an
// identity creates or joins a cluster to get one. On error, New releases everything it has
// acquired.
func New(ctx context.Context, cfg Config) (*Agent, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	if err := checkMirrorProcess(cfg); err != nil {
		return nil, err
	}
	cfg.Host.setDefaults(cfg.Logger)

	a := &Agent{cfg: &cfg}
	if err := a.assemble(ctx); err != nil {
		a.close()
		return nil, err
	}
	a.registerDuties()
	return a, nil
}

// assemble creates the groups.
func (a *Agent) assemble(ctx context.Context) (err error) {
	laterCluster := func() *clusterGroup { return a.cluster }
	laterNode := func() *node.Node { return a.node.Node }
	laterLeader := func() *leader.Leader { return a.leader }
	laterAPI := func() *api.Server { return a.api.Server }

	a.disks, err = openDisks(a.cfg)
	if err != nil {
		return err
	}
	a.auth, err = newAuth(ctx, a.cfg, laterCluster, laterAPI)
	if err != nil {
		return err
	}
	a.cluster, err = newCluster(ctx, a.cfg, a.disks, a.auth, laterAPI)
	if err != nil {
		return err
	}
	a.runtime, err = newRuntime(a.cfg, a.cluster)
	if err != nil {
		return err
	}
	a.network, err = newNetwork(ctx, a.cfg, a.disks, a.auth, a.cluster, a.runtime, laterNode, laterLeader, laterAPI)
	if err != nil {
		return err
	}

	a.volume = newVolume(a.cfg, a.auth, a.cluster, a.runtime, laterLeader, laterAPI)
	a.observe = newObserve(a.cfg, a.cluster, a.network, laterNode, laterLeader, laterAPI)
	a.node, err = newNode(a.cfg, a.disks, a.cluster, a.runtime, a.network, a.volume, a.observe.history, laterAPI)
	if err != nil {
		return err
	}
	a.volume.attach(a.node.Node)

	a.leader = newLeader(a.cfg, a.auth, a.cluster, a.runtime, a.network, a.node.Node, laterAPI)
	a.api = newAPI(a.cfg, a.auth, a.cluster, a.runtime, a.network, a.volume, a.observe, a.node, a.leader)
	a.api.connectDirectorySnapshots()
	return nil
}

// registerDuties sets the work that runs while this node is the leader.
func (a *Agent) registerDuties() {
	raft := a.cluster.raft
	raft.Prepare(a.cluster.format.Migrate)
	raft.Lead(a.cluster.seed)
	raft.Lead(a.cluster.format.Raise)
	raft.Lead(a.leader.Run)
	raft.Lead(a.api.ReplicateImages)
	raft.Lead(a.api.RunImageExpiry)
	raft.Lead(a.api.ProjectCopies.Run)
	raft.Lead(a.observe.notifier.Lead)
}

// Run serves until ctx is done or a component fails. Components start bottom-up and stop top-down,
// so the API stops first and Raft last.
func (a *Agent) Run(ctx context.Context) error {
	defer a.close()
	cfg := a.cfg
	cfg.Logger.Info("starting agent", "node", cfg.Name, "addr", cfg.Advertise, "version", cfg.Version, "format", cfg.Format, "pods", cfg.PodCIDR, "services", cfg.ServiceCIDR)

	c := a.cluster
	err := runLayers(ctx,
		together(c.ports.Mux.Run, a.disks.data.Run, a.disks.volumes.Run, a.network.runFirewall),
		together(c.raft.Run, a.api.serveNodes),
		together(c.replica.Run, c.stateCopier.Run, c.gossip.Run, c.repeatSuspicions, a.auth.renewCertificate),
		together(
			c.Run, c.watchKeys, c.format.WatchPeers, c.watchGeneration, c.maintainLog, c.writeSnapshots,
			a.auth.renewServingCertificate, after(c.joinGossip, a.node.provideDemoImages),
		),
		after(c.format.AwaitPeers, together(a.runtime.driver.Run, a.runtime.images.Run, a.network.run, a.volume.run, a.node.run, a.observe.history.Run)),
		together(a.api.run, a.node.maintenance.Run, a.observe.notifier.Run, a.observe.usageHistory().Run, c.watchdog),
		a.network.dataplane.HoldAPIOnStop,
	)

	if removed, ok := errors.AsType[*RemovedError](err); ok {
		if err := a.cleanUp(ctx); err != nil { // retried at the next start
			return fmt.Errorf("clean up after this node was removed from the cluster: %w", err)
		}
		return removed
	}
	if err != nil && ctx.Err() == nil {
		return err
	}
	return nil
}

// cleanUp deletes the Pods, volumes and network of a node that was removed from its cluster.
func (a *Agent) cleanUp(ctx context.Context) error {
	return errors.Join(
		bootstrap.RemovePods(ctx, a.runtime.driver),
		killMirrors(*a.cfg),
		bootstrap.RemoveVolumes(a.runtime.volumes),
		removeFileVersions(*a.cfg),
		removeDirectorySnapshots(*a.cfg),
		a.network.remove(ctx),
	)
}

// close releases the resources that New acquired.
func (a *Agent) close() {
	if a.cluster != nil {
		warnUnclosed(a.cfg, a.cluster.close())
	}
	if a.runtime != nil {
		warnUnclosed(a.cfg, a.runtime.imageStore.Close())
	}
}

// warnUnclosed logs the error of closing a resource, if there is one.
func warnUnclosed(cfg *Config, err error) {
	if err != nil {
		cfg.Logger.Warn("cannot close all resources", "err", err)
	}
}

// Consensus returns the agent's Raft node, for inspection by tests.
func (a *Agent) Consensus() *consensus.Node { return a.cluster.raft }

// Replica returns the agent's local state, for inspection by tests.
func (a *Agent) Replica() *consensus.Replica { return a.cluster.replica }

func randomNumber() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}

// together returns a layer that runs its components concurrently.
func together(components ...func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		group, ctx := errgroup.WithContext(ctx)
		for _, run := range components {
			group.Go(func() error { return run(ctx) })
		}
		return group.Wait()
	}
}

// after returns a layer that starts once await has succeeded.
func after(await, layer func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		if err := await(ctx); err != nil {
			return err
		}
		return layer(ctx)
	}
}

// runLayers starts layers bottom-up and stops them top-down: a layer's context is canceled only
// after all layers above it have returned. A failure in any layer stops all of them.
func runLayers(ctx context.Context, layers ...func(context.Context) error) error {
	if len(layers) == 0 {
		<-ctx.Done()
		return nil
	}
	lower, stop := context.WithCancel(context.WithoutCancel(ctx))
	upper, drain := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() {
		defer drain() // upper layers must not outlive this one
		done <- layers[0](lower)
	}()
	err := runLayers(upper, layers[1:]...)
	stop()
	return errors.Join(err, <-done)
}
