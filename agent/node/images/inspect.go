package images

import (
	"context"
	"errors"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/node/images/pull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
)

// Inspect resolves a reference as Ensure does, and returns the image's configuration without
// fetching its layers. It records nothing in the cluster.
//
// If the image does not exist, the error has CodeNotFound, which tells the caller not to try
// another node.
func (i *Images) Inspect(ctx context.Context, ref string, policy skeinv1.PullPolicy) (*skeinv1.InspectImageResponse, error) {
	out, err := i.inspect(ctx, ref, policy)
	var spaceErr *image.SpaceError
	switch {
	case err == nil:
		return out, nil
	case errors.As(err, &spaceErr):
		return nil, connect.NewError(connect.CodeResourceExhausted, err.Error())
	case isGone(err), errors.Is(err, errNotInCluster):
		return nil, connect.NewError(connect.CodeNotFound, err.Error())
	}
	return nil, connect.NewError(connect.CodeFailedPrecondition, err.Error())
}

var errNotInCluster = errors.New("image is not in the cluster and the pull policy is never")

func (i *Images) inspect(ctx context.Context, ref string, policy skeinv1.PullPolicy) (*skeinv1.InspectImageResponse, error) {
	spec, known, err := i.lookup(ctx, ref)
	switch {
	case err != nil:
		return nil, err
	case !known && policy == skeinv1.PullPolicy_PULL_POLICY_NEVER:
		return i.inspectUnrecorded(ctx, ref)
	case known && (!spec.Registry || policy == skeinv1.PullPolicy_PULL_POLICY_NEVER):
		return i.readConfig(ctx, spec, nil)
	}
	repo, err := i.open(ctx, ref)
	if err != nil {
		return nil, err
	}
	defer repo.Close()
	if known && policy != skeinv1.PullPolicy_PULL_POLICY_ALWAYS {
		// If the registry has deleted the recorded digest, resolve the tag again, as a Pod does.
		if out, err := i.readConfig(ctx, spec, registryOrigin{repo}); !isGone(err) {
			return out, err
		}
	}
	desc, err := repo.Resolve(ctx)
	var registryErr *registry.Error
	if known && errors.As(err, &registryErr) && registryErr.Unreachable() {
		if out, readErr := i.readConfig(ctx, spec, nil); readErr == nil {
			out.Stale = err.Error()
			return out, nil
		}
	}
	if err != nil {
		return nil, err
	}
	out, err := i.readConfig(ctx, object.ImageSpec{Digest: desc.Digest, MediaType: desc.MediaType}, registryOrigin{repo})
	if err != nil {
		return nil, err
	}
	out.Resolved = true
	return out, nil
}

// inspectUnrecorded looks on the nodes for the digest in ref. The cluster has no record of a pulled image
// once its tag has moved.
func (i *Images) inspectUnrecorded(ctx context.Context, ref string) (*skeinv1.InspectImageResponse, error) {
	if _, digest, pinned := strings.Cut(ref, "@"); pinned {
		if out, err := i.readConfig(ctx, object.ImageSpec{Reference: ref, Digest: digest, Registry: true}, nil); err == nil {
			return out, nil
		}
	}
	return nil, errNotInCluster
}

// readConfig reads an image's configuration from this node, other nodes or origin. origin may be
// nil.
func (i *Images) readConfig(ctx context.Context, spec object.ImageSpec, origin pull.Origin) (*skeinv1.InspectImageResponse, error) {
	config, check, err := i.store.Inspect(ctx, image.Descriptor{Digest: spec.Digest, MediaType: spec.MediaType}, i.newFetcher(spec, origin))
	if err != nil && origin == nil && !spec.Registry {
		return nil, i.explainMissing(spec, err)
	}
	if err != nil {
		return nil, err
	}
	return &skeinv1.InspectImageResponse{Digest: spec.Digest, MediaType: spec.MediaType, Config: configMessage(config, check)}, nil
}

func configMessage(config image.Config, check *image.Healthcheck) *skeinv1.ImageConfig {
	out := &skeinv1.ImageConfig{
		Entrypoint: config.Entrypoint, Command: config.Cmd, User: config.User, WorkingDir: config.WorkingDir,
		ExposedPorts: config.ExposedPorts, Volumes: config.Volumes, StopSignal: config.StopSignal,
		DataVariables: autoupdate.DataVariables(config.Env),
	}
	if check != nil {
		out.Healthcheck = &skeinv1.ImageHealthcheck{
			Test: check.Test, IntervalNs: int64(check.Interval), TimeoutNs: int64(check.Timeout),
			StartPeriodNs: int64(check.StartPeriod), StartIntervalNs: int64(check.StartInterval), Retries: check.Retries,
		}
	}
	return out
}
