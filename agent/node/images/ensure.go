package images

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/imagecopies"
	"github.com/skein-dev/skein/agent/node/imagepull"
	"github.com/skein-dev/skein/agent/node/images/pull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
)

// Ensure makes an image available on this node and returns its digest. Once any node has resolved a
// reference at the registry, the cluster's record determines its digest. A reference that the
// cluster has no record of is resolved from the local store.
func (i *Images) Ensure(ctx context.Context, req imagepull.Request) (string, error) {
	if req.Watch == nil {
		req.Watch = nopWatcher{}
	}
	ref, err := image.Familiar(req.Reference)
	if err != nil {
		return "", &imagepull.Error{Reason: "InvalidImageName", Err: err}
	}
	ref = object.ResolveImage(i.cfg.Replica.Store(), req.Namespace, ref, req.Digest)
	if req.Digest == "" {
		return i.ensure(ctx, ref, req)
	}
	digest, err := i.ensureDigest(ctx, ref, req)
	if !isGone(err) {
		return digest, err
	}
	if req.Exact {
		return "", noSubstitute(ref, err)
	}
	digest, err = i.ensure(ctx, ref, req)
	if err == nil && digest != req.Digest {
		req.Watch.Gone(req.Digest, digest)
	}
	return digest, err
}

// noSubstitute explains why the tag is not used after a digest was not found.
func noSubstitute(ref string, err error) error {
	if strings.Contains(ref, "@") {
		return err
	}
	return fmt.Errorf("%w; %w", err, imagepull.ErrNoSubstitute)
}

// holds reports whether an image is complete and has a name. An inspection alone completes an image that
// has the layers of another, but only a fetch protects it from garbage collection.
func (i *Images) holds(ctx context.Context, ref, digest string) bool {
	if !i.store.Has(ctx, digest) {
		return false
	}
	if tagged, err := i.store.Resolve(ctx, ref); err == nil && tagged.Digest == digest {
		return true
	}
	_, err := i.store.Resolve(ctx, withDigest(ref, digest))
	return err == nil
}

// withDigest returns the name of one digest of a reference, which may already contain it.
func withDigest(ref, digest string) string {
	tag, _, _ := strings.Cut(ref, "@")
	return object.EarlierImage(tag, digest)
}

// Prepare pulls and unpacks an image ahead of a container's start. If digest is empty, ref is
// resolved as in Ensure.
func (i *Images) Prepare(ctx context.Context, ref, digest string) error {
	digest, err := i.Ensure(ctx, imagepull.Request{Reference: ref, Digest: digest, Policy: corev1.PullIfNotPresent, Exact: true})
	if err != nil {
		return err
	}
	return i.store.Unpack(ctx, digest)
}

// ensure makes the image that ref currently resolves to available.
func (i *Images) ensure(ctx context.Context, ref string, req imagepull.Request) (string, error) {
	spec, known, err := i.lookup(ctx, ref)
	if err != nil {
		return "", err
	}
	if known && (req.Policy != corev1.PullAlways || !spec.Registry) && i.holds(ctx, ref, spec.Digest) {
		i.markUsed(ctx, ref)
		return spec.Digest, nil
	}
	if req.Policy == corev1.PullNever {
		return "", i.pullNeverError(ref, spec)
	}
	if known && !spec.Registry {
		err = i.fetch(ctx, ref, spec, nil, req)
	} else {
		spec, err = i.pull(ctx, ref, spec, known, req)
	}
	if err != nil {
		return "", pullError(ref, err)
	}
	i.markUsed(ctx, ref)
	return spec.Digest, nil
}

// pullNeverError returns the error for a missing image whose pull policy is Never. It names a node
// that has the image, if any.
func (i *Images) pullNeverError(ref string, spec object.ImageSpec) error {
	hint := ""
	if spec.Digest != "" {
		if holders := i.holders(spec); len(holders) > 0 {
			hint = fmt.Sprintf("; node %s has it, so set the policy to IfNotPresent to copy it from there", holders[0])
		}
	}
	return &imagepull.Error{Reason: "ErrImageNeverPull", Err: fmt.Errorf("image %s is not on this node and imagePullPolicy is Never%s", ref, hint)}
}

func pullError(ref string, err error) error {
	return &imagepull.Error{Reason: "ErrImagePull", Temporary: !isPermanent(err), RetryAfter: retryAfter(err), Err: fmt.Errorf("pull image %s: %w", ref, err)}
}

// rateLimitDelay is the wait after a status 429 without Retry-After.
const rateLimitDelay = 30 * time.Second

// retryAfter returns imagepull.Error.RetryAfter.
func retryAfter(err error) time.Duration {
	var registryErr *registry.Error
	if !errors.As(err, &registryErr) || !registryErr.Unreachable() {
		return 0
	}
	if registryErr.After == 0 && registryErr.Status == http.StatusTooManyRequests {
		return rateLimitDelay
	}
	return registryErr.After
}

// isPermanent reports whether retrying a pull is pointless: the image does not exist, access is
// denied, or it cannot run on this node.
func isPermanent(err error) bool {
	var registryErr *registry.Error
	var invalid *image.InvalidError
	return errors.As(err, &registryErr) && !registryErr.Unreachable() || errors.As(err, &invalid)
}

// nopWatcher discards the events of a pull that has no watcher.
type nopWatcher struct{}

// Pulling does nothing.
func (nopWatcher) Pulling(*image.Progress) {}

// Stale does nothing.
func (nopWatcher) Stale(error) {}

// Gone does nothing.
func (nopWatcher) Gone(string, string) {}

// markUsed records the use of an image, so that garbage collection deletes other images first.
func (i *Images) markUsed(ctx context.Context, ref string) {
	if err := i.store.Use(ctx, ref, i.cfg.Now()); err != nil && !errors.Is(err, image.ErrNotFound) {
		i.log.Debug("cannot record image use", "image", ref, "err", err)
	}
}

// clusterSpec returns the cluster's record for ref.
func (i *Images) clusterSpec(ref string) (spec object.ImageSpec, known bool, err error) {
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

// lookup resolves ref from the cluster's record or, failing that, from the local store.
func (i *Images) lookup(ctx context.Context, ref string) (spec object.ImageSpec, known bool, err error) {
	if spec, known, err = i.clusterSpec(ref); known || err != nil {
		return spec, known, err
	}
	desc, err := i.store.Resolve(ctx, ref)
	if err != nil {
		return spec, false, nil //nolint:nilerr // not an error: the reference is unknown
	}
	return object.ImageSpec{Reference: ref, Digest: desc.Digest, MediaType: desc.MediaType, Size: desc.Size, Registry: true}, true, nil
}

// pull pulls an image that comes from a registry. If the registry is unreachable, it falls back to
// the known digest.
func (i *Images) pull(ctx context.Context, ref string, spec object.ImageSpec, known bool, req imagepull.Request) (object.ImageSpec, error) {
	keys, err := parseKeys(req.Keys)
	if err != nil {
		return spec, err
	}
	repo, err := i.open(ctx, ref, keys...)
	if err != nil {
		return spec, err
	}
	defer repo.Close()
	resolved := false
	if !known || req.Policy == corev1.PullAlways {
		desc, err := repo.Resolve(ctx)
		var registryErr *registry.Error
		switch {
		case err == nil:
			resolved = true
			spec = i.publish(ctx, object.ImageSpec{Reference: ref, Digest: desc.Digest, MediaType: desc.MediaType, Registry: true}, known)
		case known && errors.As(err, &registryErr) && registryErr.Unreachable():
			i.log.Warn("registry is unreachable; using the known image digest", "image", ref, "err", err)
			req.Watch.Stale(err)
		default:
			return spec, err
		}
	}
	if i.holds(ctx, ref, spec.Digest) {
		return spec, nil
	}
	err = i.fetch(ctx, ref, spec, repo, req)
	if isGone(err) && !resolved {
		spec, err = i.resolveAndPull(ctx, ref, spec, repo, req, err)
	}
	if err != nil {
		return spec, err
	}
	i.publishLayers(ctx, ref, spec)
	return spec, nil
}

// resolveAndPull resolves ref again and pulls the result. It is called when the registry no longer
// has the digest that the cluster recorded.
func (i *Images) resolveAndPull(ctx context.Context, ref string, spec object.ImageSpec, repo Repository, req imagepull.Request, goneErr error) (object.ImageSpec, error) {
	desc, err := repo.Resolve(ctx)
	if err != nil {
		return spec, err
	}
	if desc.Digest == spec.Digest {
		return spec, goneErr
	}
	if req.Exact {
		return spec, noSubstitute(ref, goneErr)
	}
	oldDigest := spec.Digest
	spec = i.publish(ctx, object.ImageSpec{Reference: ref, Digest: desc.Digest, MediaType: desc.MediaType, Registry: true}, true)
	if err := i.fetch(ctx, ref, spec, repo, req); err != nil {
		return spec, err
	}
	req.Watch.Gone(oldDigest, spec.Digest)
	return spec, nil
}

// publishLayers adds the size and layers of an image to the cluster's record if they are missing.
func (i *Images) publishLayers(ctx context.Context, ref string, spec object.ImageSpec) {
	if spec.Size > 0 && len(spec.Layers) > 0 {
		return
	}
	desc, err := i.store.Resolve(ctx, ref)
	parts, err2 := i.store.Parts(ctx, spec.Digest)
	if err := errors.Join(err, err2); err != nil {
		i.log.Debug("cannot list image layers", "image", ref, "err", err)
		return
	}
	spec.Size = desc.Size
	spec.Layers = toLayers(parts)
	i.publish(ctx, spec, false)
}

// parseKeys parses the registry credentials from a Pod's imagePullSecrets.
func parseKeys(docs [][]byte) ([]registry.Keys, error) {
	var out []registry.Keys
	for _, doc := range docs {
		keys, err := registry.ParseKeys(doc)
		if err != nil {
			return nil, fmt.Errorf("imagePullSecrets: %w", err)
		}
		out = append(out, keys.WithoutHelpers())
	}
	return out, nil
}

// publishTimeout limits how long a node waits for the leader to record a digest. Without a leader,
// the node uses the digest that it resolved itself.
const publishTimeout = 3 * time.Second

// publishToLeader asks the leader to record the digest of a reference and returns the record that
// is in effect. If replace is set, an existing record may be replaced.
func (i *Images) publishToLeader(ctx context.Context, spec object.ImageSpec, replace bool) object.ImageSpec {
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	leader := i.cfg.Peers.Leader()
	if leader == "" {
		return spec
	}
	got, err := i.cfg.Peers.NameImage(ctx, leader, spec, replace)
	if err != nil {
		i.log.Debug("cannot send image digest to the leader", "image", spec.Reference, "err", err)
		return spec
	}
	got.Registry = true
	return got
}

// fetch downloads an image from other nodes where possible, and otherwise from repo. repo is nil if
// the image has no registry.
func (i *Images) fetch(ctx context.Context, ref string, spec object.ImageSpec, repo Repository, req imagepull.Request) error {
	var origin pull.Origin
	if repo != nil {
		origin = registryOrigin{repo}
	}
	desc := image.Descriptor{Digest: spec.Digest, MediaType: spec.MediaType, Size: spec.Size}
	progress := &image.Progress{}
	req.Watch.Pulling(progress)
	if err := i.store.Fetch(ctx, ref, desc, i.newFetcher(spec, origin), progress); err != nil {
		return i.explainMissing(spec, err)
	}
	i.NotifyChanged()
	return nil
}

// explainMissing improves the error for a blob that no reachable node has, by saying where the
// image is stored.
func (i *Images) explainMissing(spec object.ImageSpec, err error) error {
	var missing *pull.UnavailableError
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
