package images

import (
	"context"
	"errors"
	"io"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// pushStream is the server side of a push on either the client or the peer service.
type pushStream interface {
	Receive() (*skeinv1.PushImageRequest, error)
	Send(msg *skeinv1.PushImageResponse) error
}

const hintArchive = `create an archive with "docker save IMAGE -o FILE.tar", or use a tar of an OCI image layout`

// PushImage is like ImportImage, but receives only the parts of the archive that no node has.
func (c *imageHandler) PushImage(ctx context.Context, stream skeinv1connect.ImageServicePushImageServerStream) error {
	if !c.Cfg.Consensus.IsLeader() {
		return backend.ErrNotLeader
	}
	first, err := stream.Receive()
	if err != nil || first.GetStart() == nil {
		return backend.BadRequest("the first message must list the entries of the archive")
	}
	in, err := c.pushScope(ctx, first.GetStart())
	if err != nil {
		return err
	}
	ref, err := c.pushedAs(in, first.GetStart().GetReference())
	if err != nil {
		return err
	}
	first.GetStart().Reference = ref
	done, err := c.pushAndRegister(ctx, first, stream)
	if err != nil {
		return err
	}
	if in == "" {
		warnings, err := c.shareWith(ctx, first.GetStart().GetNamespace(), done.GetReferences())
		if err != nil {
			return err
		}
		done.Warnings = append(done.Warnings, warnings...)
	}
	done.References = in.names(done.GetReferences())
	return stream.Send(&skeinv1.PushImageResponse{Message: &skeinv1.PushImageResponse_Done{Done: done}})
}

// pushScope returns the scope of a push. A preview's images stay in its namespace, whatever the caller's
// role.
func (s *Server) pushScope(ctx context.Context, start *skeinv1.PushStart) (scope, error) {
	in, err := s.scopeOf(ctx, "create", start.GetNamespace())
	if err != nil || start.GetReference() == "" || start.GetNamespace() == "" {
		return in, err
	}
	source, err := s.previewSource(start.GetNamespace())
	if source != "" || start.GetPreview() {
		in = scope(start.GetNamespace())
	}
	return in, err
}

// pushAndRegister stores an archive on a node and records its references, which do not expire meanwhile.
func (c *imageHandler) pushAndRegister(ctx context.Context, first *skeinv1.PushImageRequest, stream pushStream) (done *skeinv1.ImportImageResponse, err error) {
	defer c.expiry.protect(first.GetStart().GetReference())()
	switch node := first.GetStart().GetNode(); node {
	case "", c.Cfg.Name:
		done, err = c.pushLocal(ctx, first.GetStart(), stream)
	default:
		done, err = c.pushOn(ctx, node, first, stream)
	}
	if err != nil {
		return nil, err
	}

	builtFor := ""
	if first.GetStart().GetBuilt() {
		builtFor = first.GetStart().GetNamespace()
	}
	return done, c.register(ctx, done, builtFor)
}

// pushedAs returns the reference that a push is stored under, or "" if the archive names its images.
func (s *Server) pushedAs(in scope, name string) (string, error) {
	switch {
	case name == "" && in == "":
		return "", nil
	case name == "":
		return "", backend.BadRequest("a push to a namespace must name the image")
	}
	ref, err := s.stored(in, name)
	if err != nil && in == "" {
		return "", backend.Errorf(connect.CodeInvalidArgument, backend.ExitFailed, "", "push: invalid image name %q", name)
	}
	return ref, err
}

// pushOn relays the client's stream to another node.
func (c *imageHandler) pushOn(ctx context.Context, node string, first *skeinv1.PushImageRequest, stream pushStream) (*skeinv1.ImportImageResponse, error) {
	if _, ok := c.Node(node); !ok {
		return nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: "node", Name: node})
	}
	remote, err := c.Cfg.Peers.Images(node).PushHere(ctx)
	if err != nil {
		return nil, c.Unreachable(node, err)
	}
	defer func() { _ = remote.Close() }()
	if err := remote.Send(first); err != nil {
		return nil, c.Unreachable(node, err)
	}
	needs, err := remote.Receive()
	if err != nil {
		return nil, c.Unreachable(node, err)
	}
	if err := stream.Send(needs); err != nil {
		return nil, err
	}
	for {
		msg, err := stream.Receive()
		if err != nil {
			return nil, backend.BadRequest("the upload was interrupted")
		}
		if err := remote.Send(msg); err != nil || msg.GetComplete() {
			break // the response carries the error
		}
	}
	_ = remote.CloseSend()
	last, err := remote.Receive()
	if err != nil {
		return nil, c.Unreachable(node, err)
	}
	return last.GetDone(), nil
}

// PushHere stores an archive on this node for the leader, which then records its references.
func (p *imagePeerHandler) PushHere(ctx context.Context, stream skeinv1connect.ImagePeerServicePushHereServerStream) error {
	if err := p.RequireVoter(ctx); err != nil {
		return err
	}
	first, err := stream.Receive()
	if err != nil || first.GetStart() == nil {
		return backend.BadRequest("the first message must list the entries of the archive")
	}
	done, err := p.pushLocal(ctx, first.GetStart(), stream)
	if err != nil {
		return err
	}
	return stream.Send(&skeinv1.PushImageResponse{Message: &skeinv1.PushImageResponse_Done{Done: done}})
}

// pushLocal fetches the entries that this node is missing, from other nodes if possible and
// otherwise from the client.
func (s *Server) pushLocal(ctx context.Context, start *skeinv1.PushStart, stream pushStream) (*skeinv1.ImportImageResponse, error) {
	push, err := s.Cfg.ImageManager.BeginPush(ctx, start.GetEntries())
	if err != nil {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitFailed, hintArchive, "push: %v", err)
	}
	defer push.Close()
	needs := &skeinv1.PushNeeds{Node: s.Cfg.Name}
	for _, i := range push.Missing() {
		if s.fetchFromPeers(ctx, push, i, start.GetEntries()[i].GetDigest()) {
			continue
		}
		needs.Entries = append(needs.Entries, int32(i))
	}
	if err := stream.Send(&skeinv1.PushImageResponse{Message: &skeinv1.PushImageResponse_Needs{Needs: needs}}); err != nil {
		return nil, err
	}
	sent, err := receiveParts(push, needs.GetEntries(), stream)
	if err != nil {
		return nil, err
	}
	list, err := push.Finish(start.GetReference())
	if err != nil {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitFailed, hintArchive, "push: %v", err)
	}
	s.Cfg.ImageManager.NotifyChanged()
	return imported(s.Cfg.Name, sent, list), nil
}

// receiveParts receives the needed entries in order and returns the number of bytes received.
func receiveParts(push backend.Push, needed []int32, stream pushStream) (int64, error) {
	var sent int64
	parts := &partReader{stream: stream}
	for _, i := range needed {
		parts.begin(i)
		if err := push.Receive(int(i), parts); err != nil {
			if parts.err != nil && !errors.Is(parts.err, io.EOF) {
				return sent, parts.err
			}
			return sent, backend.Errorf(connect.CodeInvalidArgument, backend.ExitFailed, "", "push: %v", err)
		}

		sent += parts.n
		if len(parts.chunk) > 0 {
			return sent, backend.BadRequest("invalid archive part: entry %d is longer than declared", i)
		}
	}
	for !parts.complete {
		if err := parts.next(); err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// partReader reads the entries of a push, one at a time.
type partReader struct {
	stream   pushStream
	entry    int32
	chunk    []byte
	n        int64
	complete bool
	err      error
}

func (p *partReader) begin(entry int32) {
	p.entry = entry
	p.n = 0
}

func (p *partReader) next() error {
	msg, err := p.stream.Receive()
	if err != nil {
		p.err = backend.BadRequest("the upload was interrupted")
		return p.err
	}
	switch {
	case msg.GetComplete():
		p.complete = true
	case msg.GetPart() == nil || len(p.chunk) > 0:
		p.err = backend.BadRequest("invalid archive part")
	case msg.GetPart().GetEntry() != p.entry:
		p.err = backend.BadRequest("received part %d of the archive, expected part %d", msg.GetPart().GetEntry(), p.entry)
	default:
		p.chunk = msg.GetPart().GetChunk()
	}
	return p.err
}

func (p *partReader) Read(b []byte) (int, error) {
	for len(p.chunk) == 0 {
		if p.complete {
			return 0, io.ErrUnexpectedEOF
		}
		if err := p.next(); err != nil {
			return 0, err
		}
	}
	n := copy(b, p.chunk)
	p.chunk = p.chunk[n:]
	p.n += int64(n)
	return n, nil
}

// fetchFromPeers fetches an entry from another node and reports whether it succeeded.
func (s *Server) fetchFromPeers(ctx context.Context, push backend.Push, entry int, digest string) bool {
	for _, node := range s.Cfg.ImageManager.NodesWithBlob(digest) {
		r, err := s.Cfg.ImageManager.ReadFrom(ctx, node, digest)
		if err != nil {
			continue
		}
		err = push.Receive(entry, r)
		if cerr := r.Close(); err == nil && cerr == nil {
			return true
		}
		s.Log.Debug("failed to fetch layer from peer", "node", node, "digest", digest, "err", err)
	}
	return false
}

func imported(node string, bytes int64, list []object.ImageSpec) *skeinv1.ImportImageResponse {
	out := &skeinv1.ImportImageResponse{Node: node, Bytes: bytes}
	for _, img := range list {
		out.References = append(out.References, img.Reference)
		out.Images = append(out.Images, ImageMessage(img))
	}
	slices.Sort(out.References)
	return out
}
