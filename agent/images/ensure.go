package images

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/imagecopies"
	"github.com/skein-dev/skein/agent/images/pull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/imagepull"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
)

// Ensure makes an image present. What its name means is the cluster's to say, once
// one of its machines has asked the registry; an image that only this machine has
// keeps its name here.
func (i *Images) Ensure(ctx context.Context, ask imagepull.Request) (string, error) {
	if ask.Watch == nil {
		ask.Watch = unwatched{}
	}
	ref, err := image.Familiar(ask.Reference)
	if err != nil {
		return "", &imagepull.Error{Reason: "InvalidImageName", Err: err}
	}
	if ask.Digest == "" {
		return i.ensure(ctx, ref, ask)
	}
	digest, err := i.ensureDigest(ctx, ref, ask)
	if !isGone(err) {
		return digest, err
	}
	digest, err = i.ensure(ctx, ref, ask)
	if err == nil && digest != ask.Digest {
		ask.Watch.Gone(ask.Digest, digest)
	}
	return digest, err
}

// Prepare has an image here, and ready, before a container is to start from it. digest is what
// it is to be; "": what its reference means.
func (i *Images) Prepare(ctx context.Context, ref, digest string) error {
	digest, err := i.Ensure(ctx, imagepull.Request{Reference: ref, Digest: digest, Policy: corev1.PullIfNotPresent})
	if err != nil {
		return err
	}
	return i.store.Unpack(ctx, digest)
}

// ensure brings what a reference means.
func (i *Images) ensure(ctx context.Context, ref string, ask imagepull.Request) (string, error) {
	spec, known, err := i.meaning(ctx, ref)
	if err != nil {
		return "", err
	}
	if known && (ask.Policy != corev1.PullAlways || !spec.Registry) && i.store.Has(ctx, spec.Digest) {
		i.used(ctx, ref)
		return spec.Digest, nil
	}
	if ask.Policy == corev1.PullNever {
		return "", i.neverPulled(ref, spec)
	}
	if known && !spec.Registry {
		err = i.fetch(ctx, ref, spec, nil, ask)
	} else {
		spec, err = i.pull(ctx, ref, spec, known, ask)
	}
	if err != nil {
		return "", pullError(ref, err)
	}
	i.used(ctx, ref)
	return spec.Digest, nil
}

// neverPulled says that a Pod does without an image that is not here, and which node has it.
func (i *Images) neverPulled(ref string, spec object.ImageSpec) error {
	elsewhere := ""
	if spec.Digest != "" {
		if have := i.holders(spec); len(have) > 0 {
			elsewhere = fmt.Sprintf("; node %s has it, and IfNotPresent brings it from there", have[0])
		}
	}
	return &imagepull.Error{Reason: "ErrImageNeverPull", Err: fmt.Errorf("image %s is not on this machine, and imagePullPolicy is Never%s", ref, elsewhere)}
}

func pullError(ref string, err error) error {
	return &imagepull.Error{Reason: "ErrImagePull", Passing: !refusedForGood(err), Err: fmt.Errorf("pull image %s: %w", ref, err)}
}

// refusedForGood tells whether it is in vain to ask for an image again: there is none,
// or not for us, or it cannot run here.
func refusedForGood(err error) bool {
	var refused *registry.Error
	var invalid *image.InvalidError
	return errors.As(err, &refused) && !refused.Unreachable() || errors.As(err, &invalid)
}

// unwatched is the watch of an image that nobody waits for.
type unwatched struct{}

// Pulling tells nobody.
func (unwatched) Pulling(*image.Progress) {}

// Stale tells nobody.
func (unwatched) Stale(error) {}

// Gone tells nobody.
func (unwatched) Gone(string, string) {}

// used notes that an image was asked for, so that it is not the first to be given
// up.
func (i *Images) used(ctx context.Context, ref string) {
	if err := i.store.Use(ctx, ref, i.cfg.Now()); err != nil && !errors.Is(err, image.ErrNotFound) {
		i.log.Debug("cannot note that an image is used", "image", ref, "err", err)
	}
}

// agreed is what the cluster has a reference mean.
func (i *Images) agreed(ref string) (spec object.ImageSpec, known bool, err error) {
	row, known := i.cfg.Replica.Store().Get(state.Key{Kind: object.KindImage, Name: object.ImageName(ref)})
	if !known {
		return spec, false, nil
	}
	img, err := object.Decode[object.Image](row)
	if err != nil {
		return spec, false, err
	}
	return img.Spec, true, nil
}

// meaning tells what a reference means, as far as anybody here knows.
func (i *Images) meaning(ctx context.Context, ref string) (spec object.ImageSpec, known bool, err error) {
	if spec, known, err = i.agreed(ref); known || err != nil {
		return spec, known, err
	}
	desc, err := i.store.Resolve(ctx, ref)
	if err != nil {
		return spec, false, nil //nolint:nilerr // nobody knows it, then
	}
	return object.ImageSpec{Reference: ref, Digest: desc.Digest, MediaType: desc.MediaType, Size: desc.Size, Registry: true}, true, nil
}

// pull brings an image that is known to its registry. What the cluster knows
// already does for a registry that cannot answer.
func (i *Images) pull(ctx context.Context, ref string, spec object.ImageSpec, known bool, ask imagepull.Request) (object.ImageSpec, error) {
	keys, err := keysOf(ask.Keys)
	if err != nil {
		return spec, err
	}
	from, err := i.open(ctx, ref, keys...)
	if err != nil {
		return spec, err
	}
	defer from.Close()
	asked := false
	if !known || ask.Policy == corev1.PullAlways {
		desc, err := from.Resolve(ctx)
		var refused *registry.Error
		switch {
		case err == nil:
			asked = true
			spec = i.agree(ctx, object.ImageSpec{Reference: ref, Digest: desc.Digest, MediaType: desc.MediaType, Registry: true}, known)
		case known && errors.As(err, &refused) && refused.Unreachable():
			i.log.Warn("registry does not answer, what was known of the image holds", "image", ref, "err", err)
			ask.Watch.Stale(err)
		default:
			return spec, err
		}
	}
	if i.store.Has(ctx, spec.Digest) {
		return spec, nil
	}
	err = i.fetch(ctx, ref, spec, from, ask)
	if isGone(err) && !asked {
		spec, err = i.pullAnew(ctx, ref, spec, from, ask, err)
	}
	if err != nil {
		return spec, err
	}
	i.tellParts(ctx, ref, spec)
	return spec, nil
}

// pullAnew asks a registry what a name means now, as it has not what the cluster knows of
// it any more.
func (i *Images) pullAnew(ctx context.Context, ref string, spec object.ImageSpec, from Repository, ask imagepull.Request, gone error) (object.ImageSpec, error) {
	desc, err := from.Resolve(ctx)
	if err != nil {
		return spec, err
	}
	if desc.Digest == spec.Digest {
		return spec, gone
	}
	was := spec.Digest
	spec = i.agree(ctx, object.ImageSpec{Reference: ref, Digest: desc.Digest, MediaType: desc.MediaType, Registry: true}, true)
	if err := i.fetch(ctx, ref, spec, from, ask); err != nil {
		return spec, err
	}
	ask.Watch.Gone(was, spec.Digest)
	return spec, nil
}

// tellParts tells the cluster what an image is made of, unless it knows.
func (i *Images) tellParts(ctx context.Context, ref string, spec object.ImageSpec) {
	if spec.Size > 0 && len(spec.Layers) > 0 {
		return
	}
	desc, err := i.store.Resolve(ctx, ref)
	parts, err2 := i.store.Parts(ctx, spec.Digest)
	if err := errors.Join(err, err2); err != nil {
		i.log.Debug("cannot tell what an image is made of", "image", ref, "err", err)
		return
	}
	spec.Size, spec.Layers = desc.Size, layersOf(parts)
	i.agree(ctx, spec, false)
}

// keysOf reads the credentials that a Pod names.
func keysOf(docs [][]byte) ([]registry.Keys, error) {
	var out []registry.Keys
	for _, doc := range docs {
		keys, err := registry.ParseKeys(doc)
		if err != nil {
			return nil, fmt.Errorf("imagePullSecrets: %w", err)
		}
		out = append(out, keys.Plain())
	}
	return out, nil
}

// agreeWait bounds how long the leader is waited for: without one a machine goes on
// with what it has found out itself.
const agreeWait = 3 * time.Second

// tellLeader tells the leader what a reference means, and returns what holds. moved says
// that an older meaning may be replaced.
func (i *Images) tellLeader(ctx context.Context, spec object.ImageSpec, moved bool) object.ImageSpec {
	ctx, cancel := context.WithTimeout(ctx, agreeWait)
	defer cancel()
	leader := i.cfg.Peers.Leader()
	if leader == "" {
		return spec
	}
	got, err := i.cfg.Peers.NameImage(ctx, leader, spec, moved)
	if err != nil {
		i.log.Debug("cannot tell the leader what an image means", "image", spec.Reference, "err", err)
		return spec
	}
	got.Registry = true
	return got
}

// fetch brings an image here, from other machines as far as they have it, else
// from its registry, if it has one.
func (i *Images) fetch(ctx context.Context, ref string, spec object.ImageSpec, from Repository, ask imagepull.Request) error {
	var origin pull.Origin
	if from != nil {
		origin = registryOrigin{from}
	}
	desc := image.Descriptor{Digest: spec.Digest, MediaType: spec.MediaType, Size: spec.Size}
	progress := &image.Progress{}
	ask.Watch.Pulling(progress)
	if err := i.store.Fetch(ctx, ref, desc, i.from(spec, origin), progress); err != nil {
		return i.explainMissing(spec, err)
	}
	i.Touched()
	return nil
}

// explainMissing replaces the error of a blob that no node has with the nodes that the image is on.
func (i *Images) explainMissing(spec object.ImageSpec, err error) error {
	var missing *pull.NobodyError
	if !errors.As(err, &missing) {
		return err
	}
	switch holders := i.holders(spec); {
	case len(holders) == 0:
		return fmt.Errorf("the image has no registry and must be pushed again: %w", missing)
	case !slices.ContainsFunc(holders, i.cfg.Peers.IsAlive):
		return errors.New("the image is " + imagecopies.OnlyOnDown(holders))
	}
	return err
}
