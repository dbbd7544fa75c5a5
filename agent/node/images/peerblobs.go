package images

import (
	"context"
	"errors"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/node/images/pull"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/image"
)

// peerBlobs gives access to the blobs on other nodes. It implements pull.Cluster.
type peerBlobs struct{ images *Images }

func (m peerBlobs) Self() string { return m.images.cfg.Name }

func (m peerBlobs) Alive() []string { return m.images.cfg.Peers.Alive() }

func (m peerBlobs) Near(node string) bool {
	return m.images.cfg.Peers.Zone(node) == m.images.cfg.Peers.Zone(m.Self())
}

// Hinted returns the nodes whose advertised filter matches a blob. It may include false positives.
func (m peerBlobs) Hinted(digest string) []string {
	var out []string
	for _, node := range m.Alive() {
		if pull.InFilter(m.images.cfg.Peers.BlobFilter(node), digest) {
			out = append(out, node)
		}
	}
	return out
}

// minAdvertiseInterval is the minimum time between two advertisements.
const minAdvertiseInterval = 2 * time.Second

// advertiseBlobs advertises the local blobs after each change until ctx is done.
func (i *Images) advertiseBlobs(ctx context.Context) error {
	for {
		changed := i.Changed()
		list, err := i.store.Blobs(ctx)
		if err == nil {
			err = i.cfg.Peers.AdvertiseBlobs(list)
		}
		if err != nil && ctx.Err() == nil {
			i.log.Warn("cannot advertise image blobs", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(minAdvertiseInterval):
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// Read streams a blob from another node.
func (m peerBlobs) Read(ctx context.Context, node, digest string, offset int64) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := m.images.cfg.Peers.Client(node).Blob(ctx, &skeinv1.BlobRequest{Digest: digest, Offset: offset})
	r := &blobReader{cancel: cancel}
	if err == nil {
		r.receive = stream.Receive
		r.close = stream.Close
		_, err = stream.Receive() // the first message carries the size; a missing blob fails here
	}
	if err != nil {
		_ = r.Close()
		if connect.CodeOf(err) == connect.CodeNotFound {
			err = errors.Join(pull.ErrBlobNotFound, err)
		}
		return nil, err
	}
	return r, nil
}

// Ask queries the tracker on node.
func (m peerBlobs) Ask(ctx context.Context, node string, q pull.FindRequest) (pull.FindResult, error) {
	req := &skeinv1.FindBlobRequest{Digest: q.Digest, State: blobStates[q.State], Failed: q.Failed}
	if node == m.Self() {
		return toFindResult(m.images.Find(node, req)), nil
	}
	res, err := m.images.cfg.Peers.Client(node).FindBlob(ctx, req)
	if err != nil {
		return pull.FindResult{}, err
	}
	return toFindResult(res), nil
}

var blobStates = map[pull.State]skeinv1.BlobState{
	pull.Needed: skeinv1.BlobState_BLOB_STATE_WANTED, pull.Fetching: skeinv1.BlobState_BLOB_STATE_FETCHING,
	pull.Held: skeinv1.BlobState_BLOB_STATE_HELD, pull.Abandoned: skeinv1.BlobState_BLOB_STATE_GIVEN_UP,
}

func toFindResult(res *skeinv1.FindBlobResponse) pull.FindResult {
	return pull.FindResult{Fetch: res.GetFetch(), Holders: res.GetHolders(), Fetching: res.GetFetching()}
}

// Find handles a query from node to the local tracker.
func (i *Images) Find(node string, req *skeinv1.FindBlobRequest) *skeinv1.FindBlobResponse {
	q := pull.FindRequest{Digest: req.GetDigest(), Failed: req.GetFailed(), State: pull.Needed}
	for state, wireState := range blobStates {
		if wireState == req.GetState() {
			q.State = state
		}
	}
	a := i.tracker.Ask(node, q)
	return &skeinv1.FindBlobResponse{Fetch: a.Fetch, Holders: a.Holders, Fetching: a.Fetching}
}

// blobReader adapts a stream of chunks to an io.Reader.
type blobReader struct {
	receive func() (*skeinv1.BlobResponse, error)
	close   func() error
	cancel  context.CancelFunc
	rest    []byte
}

func (b *blobReader) Read(p []byte) (int, error) {
	for len(b.rest) == 0 {
		msg, err := b.receive()
		if errors.Is(err, io.EOF) {
			return 0, io.EOF // callers expect an unwrapped io.EOF
		}
		if err != nil {
			return 0, err
		}
		b.rest = msg.GetChunk()
	}
	n := copy(p, b.rest)
	b.rest = b.rest[n:]
	return n, nil
}

// Close closes the stream and cancels any transfer in progress.
func (b *blobReader) Close() error {
	b.cancel()
	if b.close != nil {
		_ = b.close() // the only possible error is the cancellation
	}
	return nil
}

// sourceFetcher adapts a pull.Source to image.Fetcher.
type sourceFetcher struct{ source *pull.Source }

func (p sourceFetcher) Blob(ctx context.Context, d image.Descriptor, offset int64) (io.ReadCloser, error) {
	return p.source.Read(ctx, pull.Blob(d), offset)
}

func (p sourceFetcher) Reject(d image.Descriptor) { p.source.Reject(pull.Blob(d)) }

// registryOrigin adapts a Repository to pull.Origin.
type registryOrigin struct{ Repository }

func (o registryOrigin) Read(ctx context.Context, p pull.Blob, offset int64) (io.ReadCloser, error) {
	return o.Blob(ctx, image.Descriptor(p), offset)
}

// Avoid switches to another mirror, if there is one.
func (o registryOrigin) Avoid() {
	if from, ok := o.Repository.(interface{ Avoid() }); ok {
		from.Avoid()
	}
}

// holders returns the other nodes whose status lists an image. Nodes that are alive according to
// gossip come first.
func (i *Images) holders(spec object.ImageSpec) []string {
	var alive, down []string
	for _, row := range i.cfg.Replica.Store().List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil || n.Name == i.cfg.Name || !nodeHasImage(n, spec) {
			continue
		}
		if i.cfg.Peers.IsAlive(n.Name) {
			alive = append(alive, n.Name)
		} else {
			down = append(down, n.Name)
		}
	}
	return append(alive, down...)
}

func nodeHasImage(n *corev1.Node, spec object.ImageSpec) bool {
	for _, img := range n.Status.Images {
		for _, name := range img.Names {
			if name == spec.Digest {
				return true
			}
		}
	}
	return false
}
