package agent

import (
	"bytes"
	"context"
	"math"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	imageapi "github.com/skein-dev/skein/agent/api/images"
	"github.com/skein-dev/skein/agent/cluster"
	"github.com/skein-dev/skein/agent/gossip"
	"github.com/skein-dev/skein/agent/images"
	"github.com/skein-dev/skein/agent/images/pull"
	"github.com/skein-dev/skein/agent/node"
	"github.com/skein-dev/skein/agent/node/imagegc"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/image"
)

// nodeImages are this machine's images as its node asks for them.
type nodeImages struct {
	*images.Images
	load *gossip.LoadCache
}

// DiskUsed is the share of the disk of the data directory that is in use.
func (i nodeImages) DiskUsed() (float64, error) { return share(i.load.Load().Disk), nil }

// imagePeers are the other nodes as the images of this one see them.
type imagePeers struct {
	*cluster.Cluster
	name   string // of this node
	gossip *gossip.Gossip
}

// IsAlive tells whether a node, this one or another, is there.
func (p imagePeers) IsAlive(node string) bool {
	alive, _ := p.gossip.Alive(node)
	return alive || node == p.name
}

// Alive lists the other nodes of the cluster that are there.
func (p imagePeers) Alive() []string {
	var out []string
	for _, m := range p.gossip.Members() {
		if m.Name != p.name && m.State == gossip.StateAlive && p.Knows(m.Name) {
			out = append(out, m.Name)
		}
	}
	return out
}

// Pieces is what a node has hinted of the pieces that it has.
func (p imagePeers) Pieces(node string) []byte { return p.gossip.Hint(gossip.Pieces, node) }

// TellPieces hints the others at the pieces that are here.
func (p imagePeers) TellPieces(digests []string) error {
	return p.gossip.Tell(gossip.Pieces, pull.Filter(digests, gossip.MaxHint))
}

// NameImage has the leader agree on what a reference means.
func (p imagePeers) NameImage(ctx context.Context, leader string, spec object.ImageSpec, moved bool) (object.ImageSpec, error) {
	res, err := p.Client(leader).NameImage(ctx, &skeinv1.NameImageRequest{Moved: moved, Image: imageapi.ImageMessage(spec)})
	if err != nil {
		return object.ImageSpec{}, err
	}
	return imageapi.ImageOf(res.GetImage()), nil
}

// imageService are this machine's images for people.
type imageService struct {
	*images.Images
	agent *Agent
}

// Familiar is how people call an image.
func (imageService) Familiar(ref string) (string, error) { return image.Familiar(ref) }

// PullHere brings an image here.
func (h imageService) PullHere(ctx context.Context, ref string, tell func(*skeinv1.ImagePull) error) error {
	return h.agent.node.Pull(ctx, ref, func(p node.ImagePull) error { return tell(pullOf(h.agent.cfg.Name, p)) })
}

// GiveUp takes images away.
func (h imageService) GiveUp(ctx context.Context, req *skeinv1.GiveUpImagesRequest) ([]*skeinv1.ImageEntry, error) {
	keep := map[string]bool{}
	for _, ref := range req.GetKeep() {
		keep[ref] = true
	}
	list, err := h.agent.node.GiveUpImages(ctx, imagegc.Request{
		References: req.GetReferences(), Keep: keep, All: req.GetAll(), DryRun: req.GetDryRun(),
		OlderThan: time.Duration(req.GetOlderThanMs()) * time.Millisecond,
	})
	var out []*skeinv1.ImageEntry
	for _, img := range list {
		out = append(out, images.Entry(img))
	}
	return out, err
}

// BeginPush begins to take an archive in.
func (h imageService) BeginPush(ctx context.Context, entries []*skeinv1.PushEntry) (backend.Push, error) {
	p, err := h.Images.BeginPush(ctx, entries)
	if err != nil {
		return nil, err
	}
	return p, nil
}

// pulls tells how far the images are that are on their way here.
func (a *Agent) pulls() (out []*skeinv1.ImagePull, changed <-chan struct{}) {
	list, changed := a.node.Pulls()
	for _, p := range list {
		out = append(out, pullOf(a.cfg.Name, p))
	}
	return out, changed
}

func pullOf(name string, p node.ImagePull) *skeinv1.ImagePull {
	out := &skeinv1.ImagePull{
		Node: name, Image: p.Image, LayersDone: int32(min(p.Done, math.MaxInt32)), Layers: int32(min(p.All, math.MaxInt32)),
		BytesDone: p.Bytes, Bytes: p.Size, Fetched: p.Fetched, ElapsedMs: p.Took.Milliseconds(),
		From: p.From, Done: p.Over, Error: p.Complaint,
	}
	for _, uid := range p.Pods {
		out.Pods = append(out.Pods, string(uid))
	}
	return out
}

// bringDemo keeps the carried images and, on the leader, names them.
func (a *Agent) bringDemo(ctx context.Context) error {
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
			return nil // that one names them, being the same program
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}
