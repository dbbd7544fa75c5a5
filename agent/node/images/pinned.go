package images

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/image/registry"
)

// isGone reports whether err means that the registry does not have the requested content.
func isGone(err error) bool {
	var registryErr *registry.Error
	return errors.As(err, &registryErr) && registryErr.Missing()
}

// ensureDigest makes the image that a Pod's Revision has pinned available, regardless of what the
// reference resolves to now. It does not change the cluster's record for the reference.
func (i *Images) ensureDigest(ctx context.Context, ref string, req imagepull.Request) (string, error) {
	name := ref
	spec, known, err := i.lookup(ctx, ref)
	if err == nil && (!known || spec.Digest != req.Digest) {
		name = withDigest(ref, req.Digest)
		// Without a record, assume that the earlier image has the same origin (pushed or pulled) as
		// the current one.
		guess := object.ImageSpec{Reference: name, Digest: req.Digest, Registry: !known || spec.Registry}
		spec, known, err = i.clusterSpec(name)
		if !known {
			spec = guess
		}
	}
	if err != nil {
		return "", err
	}
	present := i.holds(ctx, ref, spec.Digest)
	switch {
	case present && (req.Policy != corev1.PullAlways || !spec.Registry):
		i.markUsed(ctx, name)
		return spec.Digest, nil
	case req.Policy == corev1.PullNever:
		return "", i.pullNeverError(ref, spec)
	case !spec.Registry:
		err = i.fetch(ctx, name, spec, nil, req)
	default:
		err = i.pullDigest(ctx, ref, name, spec, present, req)
	}
	if err != nil {
		return "", pullError(ref, err)
	}
	i.markUsed(ctx, name)
	return spec.Digest, nil
}

// pullDigest pulls a pinned image from its registry. With pull policy Always, it resolves the tag
// only to check that access is still allowed. A tag that has moved does not affect the Revision.
func (i *Images) pullDigest(ctx context.Context, ref, name string, spec object.ImageSpec, present bool, req imagepull.Request) error {
	keys, err := parseKeys(req.Keys)
	if err != nil {
		return err
	}
	repo, err := i.open(ctx, ref, keys...)
	if err != nil {
		return err
	}
	defer repo.Close()
	if req.Policy == corev1.PullAlways {
		_, err := repo.Resolve(ctx)
		var registryErr *registry.Error
		if errors.As(err, &registryErr) && registryErr.Unreachable() {
			req.Watch.Stale(err)
		} else if err != nil {
			return err
		}
	}
	if present {
		return nil
	}
	return i.fetch(ctx, name, spec, repo, req)
}
