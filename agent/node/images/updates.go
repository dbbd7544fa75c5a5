package images

import (
	"context"
	"errors"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
)

// Latest asks the registry for the digest of a tag. It records nothing in the cluster.
func (i *Images) Latest(ctx context.Context, q autoupdate.Query) (string, error) {
	repo, err := i.openQuery(ctx, q)
	if err != nil {
		return "", err
	}
	defer repo.Close()

	desc, err := repo.Resolve(ctx)
	return desc.Digest, withRetryAfter(err)
}

// Variants reads the manifests and configurations of a digest, from the nodes if they have them. It
// fetches no layers, and omits an architecture whose manifest the registry has deleted.
func (i *Images) Variants(ctx context.Context, q autoupdate.Query, digest string) (autoupdate.Variants, error) {
	repo, err := i.openQuery(ctx, q)
	if err != nil {
		return nil, err
	}
	defer repo.Close()

	from := i.newFetcher(object.ImageSpec{Reference: q.Reference, Digest: digest, Registry: true}, registryOrigin{repo})
	variants := autoupdate.Variants{}
	var deleted error
	for _, architecture := range q.Architectures {
		v, err := i.store.Variant(ctx, image.Descriptor{Digest: digest}, architecture, from)
		switch {
		case isGone(err):
			deleted = err
		case err != nil:
			return nil, withRetryAfter(err)
		case v.Manifest != "":
			variants[architecture] = autoupdate.Variant{
				Manifest: v.Manifest, ID: v.ID, Architecture: v.Architecture, Config: configMessage(v.Config, v.Healthcheck),
				Build: autoupdate.Build{Env: v.Config.Env, Label: v.Version, Created: v.Created},
			}
		}
	}

	if len(variants) == 0 {
		return nil, deleted
	}
	return variants, nil
}

func (i *Images) openQuery(ctx context.Context, q autoupdate.Query) (Repository, error) {
	keys, err := parseKeys(q.Keys)
	if err != nil {
		return nil, err
	}
	return i.open(ctx, q.Reference, keys...)
}

func withRetryAfter(err error) error {
	var registryErr *registry.Error
	if !errors.As(err, &registryErr) {
		return err
	}
	if registryErr.Unreachable() || registryErr.After > 0 {
		return &autoupdate.RetryError{Err: err, After: registryErr.After}
	}
	return err
}
