package images

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagecopies"
	"github.com/skein-dev/skein/agent/node/images/pull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/imagename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/image"
)

// Held returns the images on this node.
func (i *Images) Held(ctx context.Context) ([]image.Image, error) { return i.store.List(ctx) }

// Forget removes all references to an image.
func (i *Images) Forget(ctx context.Context, img image.Image) error {
	var errs []error
	for _, ref := range img.References {
		if err := i.store.Remove(ctx, ref); err != nil && !errors.Is(err, image.ErrNotFound) {
			errs = append(errs, err)
		}
	}
	i.NotifyChanged()
	return errors.Join(errs...)
}

// Keeps reports whether garbage collection must leave an image on this node. That is the case if a
// workload uses the image with imagePullPolicy Never, or if this node has one of the two copies of
// a pushed image.
func (i *Images) Keeps(ctx context.Context, digest string) bool {
	if i.hasPullNeverUser(ctx, digest) {
		return true
	}
	inv, err := imagecopies.Read(i.cfg.Replica.Store())
	if err != nil {
		return true // it may be a pushed image
	}
	img, pushed := inv.Image(digest)
	return pushed && !inv.Surplus(img, i.cfg.Name, func(node string) bool {
		return i.cfg.Peers.IsAlive(node) && i.peerHasImage(ctx, node, digest)
	})
}

// Copy stores a complete copy of a pushed image. It reads the blobs from sources or from other
// nodes.
func (i *Images) Copy(ctx context.Context, spec object.ImageSpec, sources []string) error {
	desc := image.Descriptor{Digest: spec.Digest, MediaType: spec.MediaType, Size: spec.Size}
	if err := i.store.Copy(ctx, spec.Reference, desc, spec.Manifests, sourceFetcher{pull.NewSource(peerBlobs{i}, nil, sources)}); err != nil {
		return err
	}
	i.NotifyChanged()
	return nil
}

// hasPullNeverUser reports whether a workload uses an image with imagePullPolicy Never. The
// workload's next Pod on this node could not start without the image. Only voters store workloads;
// other nodes see only their own Pods.
func (i *Images) hasPullNeverUser(ctx context.Context, digest string) bool {
	held, err := i.store.List(ctx)
	if err != nil {
		return true // assume that it is needed
	}
	idx := slices.IndexFunc(held, func(img image.Image) bool { return img.Digest == digest })
	if idx < 0 {
		return false
	}
	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil || !kind.Manifest {
			continue
		}
		for _, row := range i.cfg.Log.List(kind.Name, "", "") {
			if !object.MayHave(row, object.HintPullNever) {
				continue
			}
			obj, err := object.DecodeAny(row)
			if err != nil {
				continue
			}
			spec := kind.PodTemplate(obj).Spec
			for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
				if c.ImagePullPolicy == corev1.PullNever && slices.Contains(held[idx].References, object.ResolveImage(i.cfg.Log, row.Key.Namespace, c.Image, "")) {
					return true
				}
			}
		}
	}
	return false
}

// peerCheckTimeout limits the time to confirm that another node has an image.
const peerCheckTimeout = 5 * time.Second

// peerHasImage reports whether another node has every blob of a local image. It asks the node
// directly, because the node's status may predate a disk replacement.
func (i *Images) peerHasImage(ctx context.Context, name, digest string) bool {
	ctx, cancel := context.WithTimeout(ctx, peerCheckTimeout)
	defer cancel()
	parts, err := i.store.Parts(ctx, digest)
	if err != nil {
		return false
	}
	for _, p := range append(parts, image.Descriptor{Digest: digest}) {
		r, err := peerBlobs{i}.Read(ctx, name, p.Digest, 0)
		if err != nil {
			return false
		}
		_ = r.Close()
	}
	return true
}

// List lists the complete images of this node, with their layers.
func (i *Images) List(ctx context.Context) ([]*skeinv1.HeldImage, error) {
	list, err := i.store.List(ctx)
	if err != nil {
		return nil, err
	}
	out := make([]*skeinv1.HeldImage, 0, len(list))
	for _, img := range list {
		if img.Incomplete {
			continue
		}
		held := &skeinv1.HeldImage{Image: Entry(img)}
		parts, err := i.store.Parts(ctx, img.Digest)
		if err != nil && !errors.Is(err, image.ErrNotFound) {
			return nil, err
		}
		for _, p := range parts {
			held.Blobs = append(held.Blobs, &skeinv1.HeldBlob{Digest: p.Digest, Size: p.Size})
		}
		out = append(out, held)
	}
	return out, nil
}

// NodesWithBlob returns the nodes whose advertised filter matches a blob.
func (i *Images) NodesWithBlob(digest string) []string { return peerBlobs{i}.Hinted(digest) }

// ReadFrom reads a blob from another node.
func (i *Images) ReadFrom(ctx context.Context, node, digest string) (io.ReadCloser, error) {
	return peerBlobs{i}.Read(ctx, node, digest, 0)
}

// Entry converts an image to its wire representation.
func Entry(img image.Image) *skeinv1.ImageEntry {
	return &skeinv1.ImageEntry{References: img.References, Digest: img.Digest, Size: img.Size, UsedUnix: img.Used.Unix()}
}

// Push is an image archive upload in progress.
type Push struct {
	*image.Push
	unpack func(digest string) error
}

// Finish tags the received images. If ref is not empty, only the image with that reference is
// tagged.
func (p Push) Finish(ref string) ([]object.ImageSpec, error) {
	_, name := object.SplitImage(ref) // the name in the archive
	list, err := p.FinishAs(name, ref)
	if err == nil && imagename.IsFromDocker(ref) {
		err = p.unpack(list[0].Digest) // Docker still serves the project now
	}
	return toSpecs(list), err
}

// BeginPush starts an archive upload.
func (i *Images) BeginPush(ctx context.Context, entries []*skeinv1.PushEntry) (Push, error) {
	list := make([]image.Entry, 0, len(entries))
	for _, e := range entries {
		list = append(list, image.Entry{
			Name: e.GetName(), Size: e.GetSize(), Digest: e.GetDigest(), Link: e.GetLink(), Symbolic: e.GetSymbolic(), Data: e.GetData(),
		})
	}
	p, err := i.store.BeginPush(ctx, list)
	if err != nil {
		return Push{}, err
	}
	return Push{Push: p, unpack: func(digest string) error { return i.store.Unpack(ctx, digest) }}, nil
}

func toSpecs(list []image.Imported) []object.ImageSpec {
	var out []object.ImageSpec
	for _, img := range list {
		out = append(out, object.ImageSpec{
			Reference: img.Reference, Digest: img.Digest, MediaType: img.MediaType, Size: img.Size, Layers: toLayers(img.Parts),
			Manifests: img.Manifests,
		})
	}
	return out
}

// toLayers converts blob descriptors to the layers of an Image object, up to object.MaxLayers.
func toLayers(parts []image.Descriptor) []object.ImageLayer {
	var out []object.ImageLayer
	for _, p := range parts[:min(len(parts), object.MaxLayers)] {
		out = append(out, object.ImageLayer{Digest: p.Digest, Size: p.Size})
	}
	return out
}
