package agent

import (
	"bytes"
	"context"
	"math"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	imageapi "github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/cluster/gossip"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/node/imagegc"
	"github.com/skein-dev/skein/agent/node/images"
	"github.com/skein-dev/skein/agent/node/images/pull"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/image"
)

// nodeImages adapts images.Images to the interface that the node package expects.
type nodeImages struct {
	*images.Images
	load *gossip.LoadCache
}

// DiskUsed returns the used fraction of the disk that holds the data directory.
func (i nodeImages) DiskUsed() (float64, error) { return fraction(i.load.Load().Disk), nil }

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

// imageService adapts the node's images for the client API.
type imageService struct {
	*images.Images
	agent *Agent
}

// Familiar returns the short form of an image reference.
func (imageService) Familiar(ref string) (string, error) { return image.Familiar(ref) }

// PullLocal pulls an image to this node.
func (h imageService) PullLocal(ctx context.Context, ref string, send func(*skeinv1.ImagePull) error) error {
	return h.agent.node.Pull(ctx, ref, func(p node.ImagePull) error { return send(pullToProto(h.agent.cfg.Name, p)) })
}

// Remove deletes images from this node.
func (h imageService) Remove(ctx context.Context, req *skeinv1.GiveUpImagesRequest) ([]*skeinv1.ImageEntry, error) {
	keep := map[string]bool{}
	for _, ref := range req.GetKeep() {
		keep[ref] = true
	}
	list, err := h.agent.node.RemoveImages(ctx, imagegc.Request{
		References: req.GetReferences(), Keep: keep, All: req.GetAll(), DryRun: req.GetDryRun(),
		OlderThan: time.Duration(req.GetOlderThanMs()) * time.Millisecond,
	})
	var out []*skeinv1.ImageEntry
	for _, img := range list {
		out = append(out, images.Entry(img))
	}
	return out, err
}

// BeginPush starts receiving an image archive.
func (h imageService) BeginPush(ctx context.Context, entries []*skeinv1.PushEntry) (backend.Push, error) {
	p, err := h.Images.BeginPush(ctx, entries)
	if err != nil {
		return nil, err
	}
	return p, nil
}

// pulls returns the progress of this node's image pulls.
func (a *Agent) pulls() (out []*skeinv1.ImagePull, changed <-chan struct{}) {
	list, changed := a.node.Pulls()
	for _, p := range list {
		out = append(out, pullToProto(a.cfg.Name, p))
	}
	return out, changed
}

func pullToProto(name string, p node.ImagePull) *skeinv1.ImagePull {
	out := &skeinv1.ImagePull{
		Node: name, Image: p.Image, LayersDone: int32(min(p.Done, math.MaxInt32)), Layers: int32(min(p.Total, math.MaxInt32)),
		BytesDone: p.Bytes, Bytes: p.Size, Fetched: p.Fetched, ElapsedMs: p.Took.Milliseconds(),
		From: p.From, Done: p.Finished, Error: p.Error,
	}
	for _, uid := range p.Pods {
		out.Pods = append(out.Pods, string(uid))
	}
	return out
}

// importDemoImages imports the embedded images. On the leader, it also registers their names.
func (a *Agent) importDemoImages(ctx context.Context) error {
	archive, err := a.cfg.Demo()
	if err != nil {
		return err
	}
	list, err := a.images.Import(ctx, bytes.NewReader(archive))
	if err != nil {
		return err
	}
	for {
		changed := a.raft.LeaderChanged()
		if a.raft.IsLeader() {
			for _, img := range list {
				if err := a.api.Name(ctx, img); err != nil {
					return err
				}
			}
			return nil
		}
		if a.cluster.Leader() != "" {
			return nil // the leader runs the same binary and registers the names
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}
