package agent

import (
	"context"
	"fmt"
	"net/netip"

	imageapi "github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/node/images"
	"github.com/skein-dev/skein/agent/node/images/pull"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/runc"
)

// A runtimeGroup holds the node's containers, images and volume directories.
type runtimeGroup struct {
	driver     Driver
	imageStore images.Store
	images     *images.Images
	volumes    VolumeStore
}

// newRuntime opens the container driver, the image store and the volume store. The caller must close
// the image store.
func newRuntime(cfg *Config, cluster *clusterGroup) (*runtimeGroup, error) {
	driver, err := cfg.Host.Driver(*cfg)
	if err != nil {
		return nil, fmt.Errorf("open container runtime: %w", err)
	}
	store, err := cfg.Host.Images(*cfg)
	if err != nil {
		return nil, fmt.Errorf("open image store: %w", err)
	}
	volumes, err := cfg.Host.Volumes(*cfg)
	if err != nil {
		warnUnclosed(cfg, store.Close())
		return nil, fmt.Errorf("open volume store: %w", err)
	}

	g := &runtimeGroup{driver: driver, imageStore: store, volumes: volumes}
	g.images = images.New(images.Config{
		Name: cfg.Name, Store: store, Open: cfg.Host.Registry(*cfg), Peers: imagePeers{cluster.Cluster, cfg.Name, cluster.gossip},
		Replica: cluster.replica, Log: cluster.raft.Store(), Now: cfg.Host.Now, Logger: cfg.Logger,
	})
	return g, nil
}

// podListeners returns a function that lists a Pod's listening sockets, or nil if the host has no
// real containers.
func (g *runtimeGroup) podListeners() func(pod string) ([]netip.AddrPort, error) {
	driver, isRunc := g.driver.(*runc.Driver)
	if !isRunc {
		return nil
	}
	return driver.Listeners
}

// abortConnections closes TCP connections of a Pod, if the host has real containers.
func (g *runtimeGroup) abortConnections(pod string, connections []network.Connection) error {
	driver, isRunc := g.driver.(*runc.Driver)
	if !isRunc {
		return nil
	}
	return driver.AbortConnections(pod, connections)
}

func (g *runtimeGroup) podSockets(pod string) (incoming, outgoing []network.Connection, _ error) {
	driver, isRunc := g.driver.(*runc.Driver)
	if !isRunc {
		return nil, nil, nil
	}
	return driver.Connections(pod)
}

// A writeCounter is a driver that counts the bytes that Pods write.
type writeCounter interface{ Written(pod string) int64 }

var _ writeCounter = (*runc.Driver)(nil)

func (g *runtimeGroup) podWritten(pod string) int64 {
	driver, counts := g.driver.(writeCounter)
	if !counts {
		return 0
	}
	return driver.Written(pod)
}

// imagePeers lets the images package reach other nodes.
type imagePeers struct {
	*cluster.Cluster
	name   string // this node's name
	gossip *gossip.Gossip
}

// IsAlive reports whether a node is alive. This node always is.
func (p imagePeers) IsAlive(node string) bool {
	alive, _ := p.gossip.Alive(node)
	return alive || node == p.name
}

// Alive returns the other cluster members that are alive.
func (p imagePeers) Alive() []string {
	var out []string
	for _, m := range p.gossip.Members() {
		if m.Name != p.name && m.State == gossip.StateAlive && p.Knows(m.Name) {
			out = append(out, m.Name)
		}
	}
	return out
}

// BlobFilter returns the filter that a node gossips to advertise which parts of images it stores.
func (p imagePeers) BlobFilter(node string) []byte { return p.gossip.Hint(gossip.Pieces, node) }

// AdvertiseBlobs gossips a filter of the digests of the image data stored on this node.
func (p imagePeers) AdvertiseBlobs(digests []string) error {
	return p.gossip.SetHint(gossip.Pieces, pull.Filter(digests, gossip.MaxHint))
}

// NameImage asks the leader to record which image a reference resolves to.
func (p imagePeers) NameImage(ctx context.Context, leader string, spec object.ImageSpec, moved bool) (object.ImageSpec, error) {
	res, err := p.Client(leader).NameImage(ctx, &skeinv1.NameImageRequest{Moved: moved, Image: imageapi.ImageMessage(spec)})
	if err != nil {
		return object.ImageSpec{}, err
	}
	return imageapi.ImageOf(res.GetImage()), nil
}
