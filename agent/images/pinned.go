package images

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/imagepull"
	"github.com/skein-dev/skein/runtime/image/registry"
)

// isGone tells whether a registry has not what is asked for.
func isGone(err error) bool {
	var refused *registry.Error
	return errors.As(err, &refused) && refused.Missing()
}

// ensureDigest brings the image that a Pod's Revision runs, whatever its name means by
// now: the cluster's agreement on that stays as it is.
func (i *Images) ensureDigest(ctx context.Context, ref string, ask imagepull.Request) (string, error) {
	name := ref
	spec, known, err := i.meaning(ctx, ref)
	if err == nil && (!known || spec.Digest != ask.Digest) {
		name = object.EarlierImage(ref, ask.Digest)
		// An image that was pushed has replaced one that was pushed, if nobody knows better.
		guess := object.ImageSpec{Reference: name, Digest: ask.Digest, Registry: !known || spec.Registry}
		if spec, known, err = i.agreed(name); !known {
			spec = guess
		}
	}
	if err != nil {
		return "", err
	}
	here := i.store.Has(ctx, spec.Digest)
	switch {
	case here && (ask.Policy != corev1.PullAlways || !spec.Registry):
		i.used(ctx, name)
		return spec.Digest, nil
	case ask.Policy == corev1.PullNever:
		return "", i.neverPulled(ref, spec)
	case !spec.Registry:
		err = i.fetch(ctx, name, spec, nil, ask)
	default:
		err = i.pullDigest(ctx, ref, name, spec, here, ask)
	}
	if err != nil {
		return "", pullError(ref, err)
	}
	i.used(ctx, name)
	return spec.Digest, nil
}

// pullDigest brings one that is known to its registry. Who always asks there does so to
// learn whether the image is still for them: that what the tag means has changed is
// nothing to this Revision.
func (i *Images) pullDigest(ctx context.Context, ref, name string, spec object.ImageSpec, here bool, ask imagepull.Request) error {
	keys, err := keysOf(ask.Keys)
	if err != nil {
		return err
	}
	from, err := i.open(ctx, ref, keys...)
	if err != nil {
		return err
	}
	defer from.Close()
	if ask.Policy == corev1.PullAlways {
		_, err := from.Resolve(ctx)
		var refused *registry.Error
		if errors.As(err, &refused) && refused.Unreachable() {
			ask.Watch.Stale(err)
		} else if err != nil {
			return err
		}
	}
	if here {
		return nil
	}
	return i.fetch(ctx, name, spec, from, ask)
}
