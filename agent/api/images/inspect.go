package images

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// inspectTimeout limits one node's attempt to inspect an image.
	inspectTimeout = time.Minute
	// maxInspectors limits how many nodes try to inspect an image.
	maxInspectors = 3
	// annotationResolved holds the time at which an Image's tag was last resolved on request.
	annotationResolved = "compose.skein.dev/resolved"
)

// InspectImage returns the digest and the configuration of an image. If the registry resolved the
// digest, InspectImage records it as a pull would, unless the request is a dry run.
func (c *imageHandler) InspectImage(ctx context.Context, req *skeinv1.InspectImageRequest) (*skeinv1.InspectImageResponse, error) {
	if !c.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	// Respond as older builds do, so that a Compose project is converted the same way whichever
	// node is the leader.
	if c.Cfg.Format != nil && c.Cfg.Format() < object.FormatCompose {
		return nil, backend.Errorf(connect.CodeUnimplemented, backend.ExitFailed, "upgrade all nodes", "some nodes run an older version that cannot inspect images")
	}
	ref, err := c.Cfg.ImageManager.Familiar(req.GetReference())
	if err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	outdated, shared := c.outdatedImage(ctx, req.GetNamespace(), ref)
	if outdated == nil {
		ref = object.ResolveImage(c.Cfg.Consensus.Store(), req.GetNamespace(), ref, "")
	}
	policy := req.GetPullPolicy()
	if maxAge := req.GetMaxAgeSeconds(); policy == skeinv1.PullPolicy_PULL_POLICY_ALWAYS && maxAge > 0 {
		if img := object.ImageOf(c.Cfg.Consensus.Store(), ref); img != nil && c.Cfg.Now().Sub(resolvedAt(img)).Seconds() < float64(maxAge) {
			policy = skeinv1.PullPolicy_PULL_POLICY_MISSING
		}
	}
	out, err := c.inspect(ctx, &skeinv1.InspectImageRequest{Reference: ref, PullPolicy: policy}, req.GetArchitecture())
	if err != nil {
		return nil, err
	}
	if outdated != nil && !req.GetDryRun() {
		if err := c.supersede(ctx, outdated, shared); err != nil {
			return nil, err
		}
	}
	// All namespaces share the record, so changing an existing one needs a cluster-wide permission.
	existing := object.ImageOf(c.Cfg.Consensus.Store(), ref)
	if out.GetResolved() && !req.GetDryRun() && (existing == nil || c.Allowed(ctx, authz.Action("get", authz.APIGroup, "images/config"))) {
		spec := object.ImageSpec{Reference: ref, Digest: out.GetDigest(), MediaType: out.GetMediaType(), Registry: true}
		if err := c.recordResolved(ctx, spec, req.GetMaxAgeSeconds() > 0); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// inspect asks one node after another to inspect an image, because nodes differ in architecture,
// registry credentials and connectivity. If all attempts fail, it returns the first node's error.
func (s *Server) inspect(ctx context.Context, req *skeinv1.InspectImageRequest, arch string) (*skeinv1.InspectImageResponse, error) {
	var first error
	for _, node := range s.inspectors(arch) {
		out, err := s.inspectOn(ctx, node, req)
		if err == nil {
			return out, nil
		}
		first = cmp.Or(first, err)
		if connect.CodeOf(err) == connect.CodeNotFound || ctx.Err() != nil {
			break
		}
	}
	code := connect.CodeFailedPrecondition
	text := first.Error()
	var reported *connect.Error
	if errors.As(first, &reported) {
		text = reported.Message()
	}
	if connect.CodeOf(first) == connect.CodeNotFound {
		code = connect.CodeNotFound
	}
	return nil, backend.Errorf(code, backend.ExitFailed, "", "image %s: %s", req.GetReference(), text)
}

func (s *Server) inspectOn(ctx context.Context, node string, req *skeinv1.InspectImageRequest) (*skeinv1.InspectImageResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	if node == s.Cfg.Name {
		return s.Cfg.ImageManager.Inspect(ctx, req.GetReference(), req.GetPullPolicy())
	}
	return s.Cfg.Peers.Images(node).InspectHere(ctx, req)
}

// inspectors returns the live nodes to ask, in order: a node of architecture arch, this node, one
// node of each other architecture, then the rest. The result is never empty.
func (s *Server) inspectors(arch string) []string {
	health := s.Cfg.Peers.Health()
	names := []string{s.Cfg.Name}
	archOf := map[string]string{}
	for _, row := range s.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			continue
		}
		archOf[n.Name] = n.Labels[corev1.LabelArchStable]
		if n.Name != s.Cfg.Name && health[n.Name].State == "alive" {
			names = append(names, n.Name)
		}
	}
	var requested, distinct, rest []string
	seen := map[string]bool{}
	for _, name := range names {
		switch {
		case seen[archOf[name]]:
			rest = append(rest, name)
		case archOf[name] == arch:
			requested = append(requested, name)
		default:
			distinct = append(distinct, name)
		}
		seen[archOf[name]] = true
	}
	names = slices.Concat(requested, distinct, rest)
	return names[:min(len(names), maxInspectors)]
}

// InspectHere inspects an image on this node, at the leader's request.
func (p *imagePeerHandler) InspectHere(ctx context.Context, req *skeinv1.InspectImageRequest) (*skeinv1.InspectImageResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return p.Cfg.ImageManager.Inspect(ctx, req.GetReference(), req.GetPullPolicy())
}

func resolvedAt(img *object.Image) time.Time {
	if at := kind.JSONAnnotation[time.Time](img, annotationResolved); at != nil {
		return *at
	}
	return img.CreationTimestamp.Time
}

// recordResolved records the digest that a registry returned for a tag, unless an image was pushed
// under that tag in the meantime. If stamp is set, it also records the current time, which periodic
// pull policies need.
func (s *Server) recordResolved(ctx context.Context, spec object.ImageSpec, stamp bool) error {
	_, err := s.putImage(ctx, spec, func(existing object.ImageSpec) bool { return existing.Registry && existing.Digest != spec.Digest })
	if err != nil || !stamp {
		return err
	}
	return s.annotate(ctx, spec.Reference, func(live object.Object) {
		kind.SetJSONAnnotation(live, annotationResolved, s.Cfg.Now().UTC().Truncate(time.Second))
	})
}
