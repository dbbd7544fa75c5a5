package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// importStream is the server side of an import on either the client or the peer service.
type importStream interface {
	Receive() (*skeinv1.ImportImageRequest, error)
}

// ImportImage stores the images of an archive on one node, records their references, and copies them
// to a second node.
func (s *Server) ImportImage(ctx context.Context, stream skeinv1connect.ClusterServiceImportImageServerStream) (*skeinv1.ImportImageResponse, error) {
	if !s.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	first, err := stream.Receive()
	if err != nil {
		return nil, backend.BadRequest("the archive is empty")
	}
	defer s.expiry.protect("")()
	node := first.GetNode()
	if node == "" || node == s.Cfg.Name {
		return s.importLocal(ctx, first, stream)
	}
	if _, ok := s.Node(node); !ok {
		return nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: "node", Name: node})
	}
	remote, err := s.Cfg.Peers.Client(node).PeerImport(ctx)
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	for msg := first; ; {
		if err := remote.Send(msg); err != nil {
			break // the response carries the error
		}
		if msg, err = stream.Receive(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}
	}
	out, err := remote.CloseAndReceive()
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	if err := s.register(ctx, out, ""); err != nil {
		return nil, err
	}
	return out, nil
}

func (s *Server) importLocal(ctx context.Context, first *skeinv1.ImportImageRequest, stream importStream) (*skeinv1.ImportImageResponse, error) {
	out, err := s.storeArchive(ctx, first, stream)
	if err != nil {
		return nil, err
	}
	return out, s.register(ctx, out, "")
}

// PeerImport stores an archive on this node for the leader, which then records its references.
func (s *Server) PeerImport(ctx context.Context, stream skeinv1connect.PeerServicePeerImportServerStream) (*skeinv1.ImportImageResponse, error) {
	if err := s.RequireVoter(ctx); err != nil {
		return nil, err
	}
	first, err := stream.Receive()
	if err != nil {
		return nil, backend.BadRequest("the archive is empty")
	}
	return s.storeArchive(ctx, first, stream)
}

// storeArchive imports an archive into this node's image store.
func (s *Server) storeArchive(ctx context.Context, first *skeinv1.ImportImageRequest, stream importStream) (*skeinv1.ImportImageResponse, error) {
	r := &backend.Chunks[*skeinv1.ImportImageRequest]{Stream: stream, Pending: first.GetChunk()}
	list, err := s.Cfg.Images.Import(ctx, r)
	if err != nil {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitFailed, `create an archive with "docker save IMAGE -o FILE.tar", or use a tar of an OCI image layout`, "import: %v", err)
	}
	return imported(s.Cfg.Name, r.BytesRead, list), nil
}

// NameImage records the digest to which a node resolved a reference at its registry, and returns
// the image that the cluster uses for that reference.
func (s *Server) NameImage(ctx context.Context, req *skeinv1.NameImageRequest) (*skeinv1.NameImageResponse, error) {
	if !s.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	want := ImageOf(req.GetImage())
	if !validImage(want) {
		return nil, backend.BadRequest("invalid image")
	}
	want.Registry = true
	want.Manifests = nil
	got, err := s.putImage(ctx, want, func(existing object.ImageSpec) bool {
		if existing.Digest == want.Digest {
			return existing.Size < want.Size || addsLayers(want, existing)
		}
		return req.GetMoved() && existing.Registry
	})
	if err != nil {
		return nil, err
	}
	return &skeinv1.NameImageResponse{Image: ImageMessage(got)}, nil
}

// ImageOf converts a protobuf message to an ImageSpec. It does not set Registry.
func ImageOf(img *skeinv1.ImportedImage) object.ImageSpec {
	out := object.ImageSpec{Reference: img.GetReference(), Digest: img.GetDigest(), MediaType: img.GetMediaType(), Size: img.GetSize(), Manifests: img.GetManifests()}
	for _, l := range img.GetLayers() {
		out.Layers = append(out.Layers, object.ImageLayer{Digest: l.GetDigest(), Size: l.GetSize()})
	}
	return out
}

// ImageMessage converts an ImageSpec to a protobuf message.
func ImageMessage(img object.ImageSpec) *skeinv1.ImportedImage {
	out := &skeinv1.ImportedImage{Reference: img.Reference, Digest: img.Digest, MediaType: img.MediaType, Size: img.Size, Manifests: img.Manifests}
	for _, l := range img.Layers {
		out.Layers = append(out.Layers, &skeinv1.ImageLayer{Digest: l.Digest, Size: l.Size})
	}
	return out
}

func validImage(img object.ImageSpec) bool {
	return podspec.ValidImage(img.Reference) == nil && validDigest(img.Digest) && len(img.MediaType) <= 128 && img.Size >= 0 &&
		len(img.Layers) <= object.MaxLayers &&
		!slices.ContainsFunc(img.Layers, func(l object.ImageLayer) bool { return !validDigest(l.Digest) || l.Size < 0 })
}

// addsLayers reports whether a lists its layers and b does not.
func addsLayers(a, b object.ImageSpec) bool { return len(b.Layers) == 0 && len(a.Layers) > 0 }

func validDigest(s string) bool {
	hex, ok := strings.CutPrefix(s, "sha256:")
	return ok && len(hex) == 64 && strings.Trim(hex, "0123456789abcdef") == ""
}

// Name binds a reference to a digest throughout the cluster. If an image that was pulled from a
// registry is later pushed, it is recorded as a pushed image from then on.
func (s *Server) Name(ctx context.Context, img object.ImageSpec) error {
	_, err := s.putImage(ctx, img, func(existing object.ImageSpec) bool {
		return existing.Digest != img.Digest || addsLayers(img, existing) ||
			!img.Registry && (existing.Registry || !slices.Equal(existing.Manifests, img.Manifests))
	})
	return err
}

// NameUnlessTaken is like Name, but does not move a tag that exists.
func (s *Server) NameUnlessTaken(ctx context.Context, img object.ImageSpec) error {
	_, err := s.putImage(ctx, img, func(object.ImageSpec) bool { return false })
	return err
}

// putImage stores img under its reference. If an Image already exists, it is overwritten only if
// replace returns true. putImage returns the image that is stored afterwards.
func (s *Server) putImage(ctx context.Context, img object.ImageSpec, replace func(existing object.ImageSpec) bool) (object.ImageSpec, error) {
	var stored object.ImageSpec
	var moved *object.ImageSpec // the image that loses its tag
	err := s.editImage(ctx, img.Reference, store.Change{
		Edit: func(live object.Object) (object.Object, error) {
			stored = img
			moved = nil
			existing, ok := live.(*object.Image)
			switch {
			case !ok:
				return s.newImage(img), nil
			case existing.Spec.Reference != img.Reference:
				return nil, fmt.Errorf("its object name is taken by image %s; use another tag", existing.Spec.Reference)
			case !replace(existing.Spec):
				stored = existing.Spec
			case existing.Spec.Digest != img.Digest:
				moved = new(existing.Spec)
			}
			existing.Spec = stored
			return existing, nil
		},
		Also: func(*store.Result) ([]*logv1.Op, error) {
			if moved == nil {
				return nil, nil
			}
			return s.keepEarlier(*moved)
		},
	})
	return stored, err
}

// editImage commits a change to the Image of a reference. The cluster is the writer, because nodes
// record images too, and a full state must not keep them from starting Pods.
func (s *Server) editImage(ctx context.Context, reference string, c store.Change) error {
	c.Key = state.Key{Kind: object.KindImage, Name: object.ImageName(reference)}
	_, err := s.Store.Change(ctx, store.Cluster(s.Cfg.Name), store.Options{}, c)
	return err
}

func (s *Server) newImage(img object.ImageSpec) *object.Image {
	return &object.Image{
		TypeMeta: metav1.TypeMeta{APIVersion: object.Group, Kind: object.KindImage},
		ObjectMeta: metav1.ObjectMeta{
			Name: object.ImageName(img.Reference), UID: types.UID(s.Cfg.UID()),
			CreationTimestamp: metav1.Time{Time: s.Cfg.Now().Truncate(time.Second)},
		},
		Spec: img,
	}
}

// keepEarlier returns the operations to commit when the tag of the pushed image img is about to
// move to a new digest. If a Revision or Pod still runs img, the operations record it under its
// digest, so that nodes do not look for it in a registry. They also delete the tag's older records
// of this type that are no longer in use.
func (s *Server) keepEarlier(img object.ImageSpec) ([]*logv1.Op, error) {
	if img.Registry {
		return nil, nil
	}
	used, err := s.imageUsers()
	if err != nil {
		return nil, err
	}
	prefix := object.EarlierImage(img.Reference, "")
	var ops []*logv1.Op
	known := false
	for _, row := range s.Cfg.Consensus.Store().List(object.KindImage, "", "") {
		existing, err := object.Decode[object.Image](row)
		if err != nil {
			return nil, err
		}
		switch {
		case existing.Spec.Reference == prefix+img.Digest:
			known = true
		case !strings.HasPrefix(existing.Spec.Reference, prefix) || existing.Spec.Registry:
		case len(used[existing.Spec.Digest]) == 0:
			ops = append(ops, object.Remove(row, s.Cfg.Now()))
		}
	}
	if known || len(used[img.Digest]) == 0 {
		return ops, nil
	}
	img.Reference = object.EarlierImage(img.Reference, img.Digest)
	op, err := object.Put(s.newImage(img), 0)
	if err != nil {
		return nil, err
	}
	return append(ops, op), nil
}
