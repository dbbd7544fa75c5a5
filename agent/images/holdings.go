package images

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/imagecopies"
	"github.com/skein-dev/skein/agent/images/pull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/image"
)

// Held lists the images of this machine.
func (i *Images) Held(ctx context.Context) ([]image.Image, error) { return i.store.List(ctx) }

// Forget takes all names of an image away.
func (i *Images) Forget(ctx context.Context, img image.Image) error {
	var errs []error
	for _, ref := range img.References {
		if err := i.store.Remove(ctx, ref); err != nil && !errors.Is(err, image.ErrNotFound) {
			errs = append(errs, err)
		}
	}
	i.Touched()
	return errors.Join(errs...)
}

// Keeps reports whether garbage collection must leave an image on this node: a workload uses it with
// imagePullPolicy Never, or this is one of the two copies of a pushed image.
func (i *Images) Keeps(ctx context.Context, digest string) bool {
	if i.unpulled(ctx, digest) {
		return true
	}
	inv, err := imagecopies.Read(i.cfg.Replica.Store())
	if err != nil {
		return true // it may be a pushed image
	}
	img, pushed := inv.Image(digest)
	return pushed && !inv.Surplus(img, i.cfg.Name, func(node string) bool {
		return i.cfg.Peers.IsAlive(node) && i.whole(ctx, node, digest)
	})
}

// Copy stores a complete copy of a pushed image, which it reads from sources or other nodes.
func (i *Images) Copy(ctx context.Context, spec object.ImageSpec, sources []string) error {
	desc := image.Descriptor{Digest: spec.Digest, MediaType: spec.MediaType, Size: spec.Size}
	if err := i.store.Copy(ctx, spec.Reference, desc, spec.Manifests, pieces{pull.NewSource(peerBlobs{i}, nil, sources)}); err != nil {
		return err
	}
	i.Touched()
	return nil
}

// unpulled tells whether a workload names an image with imagePullPolicy Never, so that its next Pod here
// could not start without it. Only voters know the workloads; other nodes know their own Pods.
func (i *Images) unpulled(ctx context.Context, digest string) bool {
	held, err := i.store.List(ctx)
	if err != nil {
		return true // it may be
	}
	at := slices.IndexFunc(held, func(img image.Image) bool { return img.Digest == digest })
	if at < 0 {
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
				if c.ImagePullPolicy == corev1.PullNever && slices.Contains(held[at].References, podspec.FamiliarImage(c.Image)) {
					return true
				}
			}
		}
	}
	return false
}

// wholeWait bounds how long another machine may take to show that it has an image.
const wholeWait = 5 * time.Second

// whole tells whether another machine has all of an image that is here. What is known
// of it may be from before its disk was replaced.
func (i *Images) whole(ctx context.Context, name, digest string) bool {
	ctx, cancel := context.WithTimeout(ctx, wholeWait)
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

// Holds lists the complete images of this node, with their layers.
func (i *Images) Holds(ctx context.Context) ([]*skeinv1.HeldImage, error) {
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

// Having lists those that have hinted at a blob.
func (i *Images) Having(digest string) []string { return peerBlobs{i}.Hinted(digest) }

// ReadFrom reads a blob of another machine.
func (i *Images) ReadFrom(ctx context.Context, node, digest string) (io.ReadCloser, error) {
	return peerBlobs{i}.Read(ctx, node, digest, 0)
}

// Entry is an image as others are told of it.
func Entry(img image.Image) *skeinv1.ImageEntry {
	return &skeinv1.ImageEntry{References: img.References, Digest: img.Digest, Size: img.Size, UsedUnix: img.Used.Unix()}
}

// A Push takes an archive in.
type Push struct{ *image.Push }

// Finish names what came, the one image that ref means if ref is not empty.
func (p Push) Finish(ref string) ([]object.ImageSpec, error) {
	list, err := p.Push.Finish(ref)
	return specsOf(list), err
}

// BeginPush begins to take an archive in.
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
	return Push{p}, nil
}

func specsOf(list []image.Imported) []object.ImageSpec {
	var out []object.ImageSpec
	for _, img := range list {
		out = append(out, object.ImageSpec{
			Reference: img.Reference, Digest: img.Digest, MediaType: img.MediaType, Size: img.Size, Layers: layersOf(img.Parts),
			Manifests: img.Manifests,
		})
	}
	return out
}

// layersOf are what an image is made of, as the cluster is told.
func layersOf(parts []image.Descriptor) []object.ImageLayer {
	var out []object.ImageLayer
	for _, p := range parts[:min(len(parts), object.MaxLayers)] {
		out = append(out, object.ImageLayer{Digest: p.Digest, Size: p.Size})
	}
	return out
}
