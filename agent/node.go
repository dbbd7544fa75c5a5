package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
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
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/runc"
)

// prepareRuntime opens the container driver, the image store and the volume store.
func (a *Agent) prepareRuntime() error {
	var err error
	if a.driver, err = a.cfg.Host.Driver(a.cfg); err != nil {
		return fmt.Errorf("open container runtime: %w", err)
	}
	if a.store, err = a.cfg.Host.Images(a.cfg); err != nil {
		return fmt.Errorf("open image store: %w", err)
	}
	if a.volumes, err = a.cfg.Host.Volumes(a.cfg); err != nil {
		return fmt.Errorf("open volume store: %w", err)
	}
	a.images = images.New(images.Config{
		Name: a.cfg.Name, Store: a.store, Open: a.cfg.Host.Registry(a.cfg), Peers: imagePeers{a.cluster, a.cfg.Name, a.gossip}, Replica: a.replica,
		Log: a.raft.Store(), Now: a.cfg.Host.Now, Logger: a.log,
	})
	return nil
}

// followPodConfig delivers referenced ConfigMaps and Secrets to this node's Pods.
func (a *Agent) followPodConfig(ctx context.Context) error {
	follow := func(ctx context.Context) error { return a.cluster.FollowPodConfig(ctx, a.node.UpdatePodConfig) }
	return together(follow, a.fillPodConfig)(ctx)
}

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

// pods gives the API access to this node's Pods.
type pods struct{ agent *Agent }

func (p pods) PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	return convertNotFound(p.agent.node.PodLogs(ctx, req, send))
}

func (p pods) PodExec(ctx context.Context, req backend.ExecRequest) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	spec := container.ExecSpec{
		Args: req.Command, User: req.User, Dir: req.Dir, Env: req.Env, TTY: req.TTY, Stdin: req.Stdin, Stdout: req.Stdout, Stderr: req.Stderr,
		Size: convertSize(req.Size), Resize: convertSizes(ctx, req.Resize),
	}
	code, err := p.agent.node.PodExec(ctx, req.UID, req.Container, spec)
	return code, convertNotFound(err)
}

func (p pods) PodAttach(ctx context.Context, req backend.AttachRequest) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	code, err := p.agent.node.PodAttach(ctx, req.UID, req.Container, container.AttachSpec{
		Stdin: req.Stdin, Stdout: req.Stdout, Stderr: req.Stderr,
		Size: convertSize(req.Size), Resize: convertSizes(ctx, req.Resize), Replay: req.Replay,
	})
	return code, convertNotFound(err)
}

func (p pods) PodCopyOut(ctx context.Context, req *skeinv1.CopyOutRequest, w io.Writer) ([]string, error) {
	notices, err := p.agent.node.PodCopyOut(ctx, req.GetPod().GetName(), req.GetContainer(), req.GetPath(), w)
	return notices, convertCopyError(err)
}

func (p pods) PodCopyIn(ctx context.Context, req *skeinv1.CopyInStart, r io.Reader) ([]string, error) {
	spec := container.CopySpec{Path: req.GetPath(), Archive: req.GetArchive()}
	notices, err := p.agent.node.PodCopyIn(ctx, req.GetPod().GetName(), req.GetContainer(), spec, r)
	return notices, convertCopyError(err)
}

func (p pods) PodDial(ctx context.Context, uid string, port uint16) (net.Conn, error) {
	conn, err := p.agent.node.PodDial(ctx, uid, port)
	return conn, convertNotFound(err)
}

func (p pods) PodRecord(uid string) ([]byte, error) {
	record, err := p.agent.node.PodRecord(uid)
	return record, convertNotFound(err)
}

func (p pods) Usage(ctx context.Context) ([]*skeinv1.ContainerUsage, error) {
	return p.agent.node.Usage(ctx)
}

func (p pods) Samples(ctx context.Context, uids ...string) ([]*skeinv1.ContainerSample, error) {
	return p.agent.node.Samples(ctx, uids...)
}

// convertCopyError converts a file copy error to the API's error type.
func convertCopyError(err error) error {
	var copyErr *runc.CopyError
	if errors.As(err, &copyErr) {
		return backend.CopyError{Err: err}
	}
	return convertNotFound(err)
}

// convertSizes converts and forwards terminal sizes until ctx is done.
func convertSizes(ctx context.Context, from <-chan *skeinv1.TerminalSize) <-chan container.Size {
	if from == nil {
		return nil
	}
	sizes := make(chan container.Size)
	go func() {
		defer close(sizes)
		for s := range from {
			select {
			case sizes <- convertSize(s):
			case <-ctx.Done():
				return
			}
		}
	}()
	return sizes
}

func convertSize(s *skeinv1.TerminalSize) container.Size {
	return container.Size{Columns: uint16(min(s.GetColumns(), 1<<16-1)), Rows: uint16(min(s.GetRows(), 1<<16-1))}
}

// convertNotFound converts container.ErrNotFound to the API's error type.
func convertNotFound(err error) error {
	if errors.Is(err, container.ErrNotFound) {
		return backend.NotFound{Err: err}
	}
	return err
}
