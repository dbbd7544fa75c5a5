package images

import (
	"context"
	"errors"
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
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// importStream is the callee's end of an import, whichever service it is of.
type importStream interface {
	Receive() (*skeinv1.ImportImageRequest, error)
}

// ImportImage stores the images of an archive on one node, records their references, and copies them
// to a second node.
func (s *Server) ImportImage(ctx context.Context, stream skeinv1connect.ClusterServiceImportImageServerStream) (*skeinv1.ImportImageResponse, error) {
	if err := backend.Need(ctx, backend.RoleEdit); err != nil {
		return nil, err
	}
	if !s.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	first, err := stream.Receive()
	if err != nil {
		return nil, backend.BadRequest("the archive is empty")
	}
	node := first.GetNode()
	if node == "" || node == s.Cfg.Name {
		return s.importHere(ctx, first, stream)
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
			break // the answer says why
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
	if err := s.register(ctx, out); err != nil {
		return nil, err
	}
	return out, nil
}

func (s *Server) importHere(ctx context.Context, first *skeinv1.ImportImageRequest, stream importStream) (*skeinv1.ImportImageResponse, error) {
	out, err := s.take(ctx, first, stream)
	if err != nil {
		return nil, err
	}
	return out, s.register(ctx, out)
}

// PeerImport keeps an archive here, for the leader, which names what it holds.
func (s *Server) PeerImport(ctx context.Context, stream skeinv1connect.PeerServicePeerImportServerStream) (*skeinv1.ImportImageResponse, error) {
	if err := s.FromVoter(ctx); err != nil {
		return nil, err
	}
	first, err := stream.Receive()
	if err != nil {
		return nil, backend.BadRequest("the archive is empty")
	}
	return s.take(ctx, first, stream)
}

// take reads an archive into this machine's store.
func (s *Server) take(ctx context.Context, first *skeinv1.ImportImageRequest, stream importStream) (*skeinv1.ImportImageResponse, error) {
	r := &backend.Chunks[*skeinv1.ImportImageRequest]{Stream: stream, Rest: first.GetChunk()}
	list, err := s.Cfg.Images.Import(ctx, r)
	if err != nil {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitFailed, "make one with \"docker save IMAGE -o FILE.tar\", or any OCI layout as a tar", "import: %v", err)
	}
	return imported(s.Cfg.Name, r.Taken, list), nil
}

// NameImage keeps what a node has learned of a reference at its registry, and tells
// what it means in this cluster.
func (s *Server) NameImage(ctx context.Context, req *skeinv1.NameImageRequest) (*skeinv1.NameImageResponse, error) {
	if !s.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	want := ImageOf(req.GetImage())
	if !validImage(want) {
		return nil, backend.BadRequest("that names no image")
	}
	want.Registry, want.Manifests = true, nil
	got, err := s.agree(ctx, want, func(have object.ImageSpec) bool {
		if have.Digest == want.Digest {
			return have.Size < want.Size || saysMore(want, have)
		}
		return req.GetMoved() && have.Registry
	})
	if err != nil {
		return nil, err
	}
	return &skeinv1.NameImageResponse{Image: ImageMessage(got)}, nil
}

// ImageOf reads an image that came as a message. It does not say whether it came
// from a registry.
func ImageOf(img *skeinv1.ImportedImage) object.ImageSpec {
	out := object.ImageSpec{Reference: img.GetReference(), Digest: img.GetDigest(), MediaType: img.GetMediaType(), Size: img.GetSize(), Manifests: img.GetManifests()}
	for _, l := range img.GetLayers() {
		out.Layers = append(out.Layers, object.ImageLayer{Digest: l.GetDigest(), Size: l.GetSize()})
	}
	return out
}

// ImageMessage is an image as others are told of it.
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

// saysMore tells whether the one says what an image is made of, and the other not.
func saysMore(a, b object.ImageSpec) bool { return len(b.Layers) == 0 && len(a.Layers) > 0 }

func validDigest(s string) bool {
	hex, ok := strings.CutPrefix(s, "sha256:")
	return ok && len(hex) == 64 && strings.Trim(hex, "0123456789abcdef") == ""
}

// Name makes a reference mean a digest in the whole cluster. Pushing an image that was pulled before
// turns it into a pushed image.
func (s *Server) Name(ctx context.Context, img object.ImageSpec) error {
	_, err := s.agree(ctx, img, func(have object.ImageSpec) bool {
		return have.Digest != img.Digest || saysMore(img, have) ||
			!img.Registry && (have.Registry || !slices.Equal(have.Manifests, img.Manifests))
	})
	return err
}

// agree writes what a reference means, unless it means something already that is
// not to be replaced, and returns what holds.
func (s *Server) agree(ctx context.Context, img object.ImageSpec, replace func(have object.ImageSpec) bool) (object.ImageSpec, error) {
	for range backend.ConflictTries {
		obj := &object.Image{
			TypeMeta: metav1.TypeMeta{APIVersion: object.Group, Kind: object.KindImage},
			ObjectMeta: metav1.ObjectMeta{
				Name: object.ImageName(img.Reference), UID: types.UID(s.Cfg.UID()),
				CreationTimestamp: metav1.Time{Time: s.Cfg.Now().Truncate(time.Second)},
			},
			Spec: img,
		}
		expect := uint64(0)
		var ops []*logv1.Op
		if row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindImage, Name: obj.Name}); ok {
			have, err := object.Decode[object.Image](row)
			if err != nil {
				return object.ImageSpec{}, err
			}
			if !replace(have.Spec) {
				return have.Spec, nil
			}
			obj.ObjectMeta, expect = have.ObjectMeta, row.Version
			if have.Spec.Digest != img.Digest {
				if ops, err = s.keepEarlier(have.Spec); err != nil {
					return object.ImageSpec{}, err
				}
			}
		}
		op, err := object.Put(obj, expect)
		if err != nil {
			return object.ImageSpec{}, err
		}
		_, err = s.Cfg.Consensus.Commit(ctx, &logv1.Txn{Ops: append(ops, op)})
		var conflict *state.ConflictError
		if !errors.As(err, &conflict) {
			return obj.Spec, err
		}
	}
	return object.ImageSpec{}, backend.Errorf(connect.CodeAborted, backend.ExitFailed, "try again", "image %s keeps changing", img.Reference)
}

// keepEarlier drafts what the cluster still has to know of an image whose name is about
// to mean another: that no registry has it, if a Revision or a Pod runs it. What was so
// kept of this name and nobody runs any more goes.
func (s *Server) keepEarlier(img object.ImageSpec) ([]*logv1.Op, error) {
	if img.Registry {
		return nil, nil
	}
	used, err := s.needed()
	if err != nil {
		return nil, err
	}
	prefix := object.EarlierImage(img.Reference, "")
	var ops []*logv1.Op
	known := false
	for _, row := range s.Cfg.Consensus.Store().List(object.KindImage, "", "") {
		have, err := object.Decode[object.Image](row)
		if err != nil {
			return nil, err
		}
		switch {
		case have.Spec.Reference == prefix+img.Digest:
			known = true
		case !strings.HasPrefix(have.Spec.Reference, prefix) || have.Spec.Registry:
		case len(used[have.Spec.Digest]) == 0:
			ops = append(ops, object.Delete(row.Key, row.Version))
		}
	}
	if known || len(used[img.Digest]) == 0 {
		return ops, nil
	}
	img.Reference = object.EarlierImage(img.Reference, img.Digest)
	op, err := object.Put(&object.Image{
		TypeMeta: metav1.TypeMeta{APIVersion: object.Group, Kind: object.KindImage},
		ObjectMeta: metav1.ObjectMeta{
			Name: object.ImageName(img.Reference), UID: types.UID(s.Cfg.UID()),
			CreationTimestamp: metav1.Time{Time: s.Cfg.Now().Truncate(time.Second)},
		},
		Spec: img,
	}, 0)
	if err != nil {
		return nil, err
	}
	return append(ops, op), nil
}
