package images

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/releases/accepted"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// inspectTimeout limits one node's attempt to inspect an image.
	inspectTimeout = time.Minute
	// maxInspectors limits how many nodes try to inspect an image.
	maxInspectors = 3
	// annotationResolved holds the time at which an Image's tag was last resolved on request, before
	// each project had its own entry in annotationPulls.
	annotationResolved = "compose.skein.dev/resolved"
)

// InspectImage returns the digest and the configuration of an image. A project keeps its digest unless
// the pull policy moves it. A dry run records nothing.
func (c *imageHandler) InspectImage(ctx context.Context, req *skeinv1.InspectImageRequest) (*skeinv1.InspectImageResponse, error) {
	if !c.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	ref, err := c.Cfg.ImageManager.Familiar(req.GetReference())
	if err != nil {
		return nil, backend.BadRequest("%v", err)
	}

	in := &inspection{Server: c.Server, req: req, ref: ref, rows: c.Cfg.Consensus.Store()}
	source, err := c.previewSource(req.GetNamespace())
	if err != nil {
		return nil, err
	}
	in.source = cmp.Or(source, req.GetPreviewOf())

	h, err := object.ReadHistory(in.rows, object.ProjectHistoryKey(req.GetNamespace())) // before the digest
	if err != nil {
		return nil, err
	}
	out, err := in.run(ctx)
	if err == nil && in.mayDeploy(ctx, req.GetNamespace()) {
		out.Base = accepted.Base(h)
	}
	return out, err
}

// previewSource returns the project of which a namespace is a preview, or "".
func (s *Server) previewSource(namespace string) (string, error) {
	preview, _, err := object.ProjectCopyOf(s.Cfg.Consensus.Store(), namespace)
	if preview == nil {
		return "", err
	}
	return preview.Source, err
}

// An inspection chooses the image for one request.
type inspection struct {
	*Server
	req    *skeinv1.InspectImageRequest
	rows   *state.Store
	ref    string // familiar, and without a namespace
	source string // the project of which the namespace is a preview, or ""
}

func (in *inspection) run(ctx context.Context) (*skeinv1.InspectImageResponse, error) {
	namespace := in.req.GetNamespace()
	if outdated, shared := in.outdatedImage(ctx, namespace, in.ref); outdated != nil {
		out, err := in.ask(ctx, in.ref, in.req.GetPullPolicy())
		if err != nil || in.req.GetDryRun() {
			return out, err
		}
		return out, in.supersede(ctx, outdated, shared)
	}

	tag := object.ResolveImage(in.rows, namespace, in.ref, "")
	policy := in.policy(tag)
	owner, digest, err := in.keptDigest(ctx, tag)
	if err != nil {
		return nil, err
	}
	if digest == "" {
		return in.resolve(ctx, tag, policy, "")
	}

	if policy == skeinv1.PullPolicy_PULL_POLICY_ALWAYS {
		out, err := in.resolve(ctx, tag, policy, digest)
		if err != nil || out.GetStale() == "" {
			return out, err
		}
		kept, err := in.keep(ctx, owner, digest) // the tag's last known digest may be another project's
		if err != nil {
			return nil, err
		}
		kept.Stale = out.GetStale()
		return kept, nil
	}

	out, err := in.keep(ctx, owner, digest)
	if !backend.HasCode(err, connect.CodeNotFound) {
		return out, err
	}
	if err := in.checkReplaceable(owner, digest); err != nil {
		return nil, err
	}
	// The digest no longer exists anywhere. The tag's record may be older than it.
	if policy != skeinv1.PullPolicy_PULL_POLICY_NEVER {
		policy = skeinv1.PullPolicy_PULL_POLICY_ALWAYS
	}
	return in.resolve(ctx, tag, policy, "")
}

func (in *inspection) ask(ctx context.Context, name string, policy skeinv1.PullPolicy) (*skeinv1.InspectImageResponse, error) {
	return in.inspect(ctx, &skeinv1.InspectImageRequest{Reference: name, PullPolicy: policy}, in.req.GetArchitecture())
}

func (in *inspection) mayDeploy(ctx context.Context, namespace string) bool {
	return in.Allowed(ctx, authz.Action("create", "apps", "deployments").In(namespace, ""))
}

// policy returns the request's pull policy, unless that is periodic and not yet due.
func (in *inspection) policy(tag string) skeinv1.PullPolicy {
	periodic := in.req.GetPullPolicy() == skeinv1.PullPolicy_PULL_POLICY_ALWAYS && in.req.GetMaxAgeSeconds() > 0
	img := object.ImageOf(in.rows, tag)
	if periodic && img != nil && in.Cfg.Now().Sub(resolvedAt(img, in.req.GetNamespace())).Seconds() < float64(in.req.GetMaxAgeSeconds()) {
		return skeinv1.PullPolicy_PULL_POLICY_MISSING
	}
	return in.req.GetPullPolicy()
}

// keptDigest returns the digest that the project gets without a pull, or "". owner is the project that
// runs it: a preview starts with the digests of its source, unless it has built its own image.
func (in *inspection) keptDigest(ctx context.Context, tag string) (owner, digest string, err error) {
	owner = in.req.GetNamespace()
	if !in.mayDeploy(ctx, owner) {
		return "", "", nil
	}
	digest, err = projectDigest(in.rows, owner, in.ref)
	if strings.Contains(in.ref, "@") && object.ImageFromDocker(in.rows, owner, digest) == nil {
		return "", "", nil // the reference has the digest
	}
	hasOwn := digest != "" || tag != in.ref
	if err != nil || hasOwn || !in.mayDeploy(ctx, in.source) {
		return owner, digest, err
	}

	digest, err = projectDigest(in.rows, in.source, in.ref)
	return in.source, digest, err
}

// keep inspects a digest that the project owner runs.
func (in *inspection) keep(ctx context.Context, owner, digest string) (*skeinv1.InspectImageResponse, error) {
	name := object.ResolveImage(in.rows, owner, in.ref, digest)
	tagged := object.ImageOf(in.rows, name)
	pushed := tagged != nil && !tagged.Spec.Registry
	if tagged == nil || tagged.Spec.Digest != digest {
		name = object.EarlierImage(name, digest)
	}

	// Ask the nodes first, because the registry may be down or may have deleted the digest.
	out, err := in.ask(ctx, name, skeinv1.PullPolicy_PULL_POLICY_NEVER)
	if err != nil && !pushed && in.req.GetPullPolicy() != skeinv1.PullPolicy_PULL_POLICY_NEVER {
		out, err = in.ask(ctx, name, skeinv1.PullPolicy_PULL_POLICY_MISSING)
	}
	if err == nil && out.GetDigest() != digest { // the node has fallen back to the tag
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, "", "the registry no longer has image %s (%.19s)", in.ref, digest)
	}
	if err != nil || owner == in.req.GetNamespace() || in.req.GetDryRun() {
		return out, err
	}
	return out, in.inherit(ctx, name)
}

// inherit tags an image of the source's namespace in the preview's, whose Pods cannot find it otherwise.
func (in *inspection) inherit(ctx context.Context, name string) error {
	img := object.ImageOf(in.rows, name)
	if owner, _ := object.SplitImage(name); owner == "" || img == nil {
		return nil
	}
	ref, err := in.stored(scope(in.req.GetNamespace()), in.ref)
	if err != nil || ref == in.ref {
		return err
	}
	if _, err := in.scopeOf(ctx, "create", in.req.GetNamespace()); err != nil {
		return err
	}

	spec := img.Spec
	spec.Reference = ref
	return in.Name(ctx, spec)
}

// resolve inspects the image that a tag points to, and records the registry's answer. It returns kept,
// which may be empty, in place of an equivalent digest, so that nothing restarts.
func (in *inspection) resolve(ctx context.Context, tag string, policy skeinv1.PullPolicy, kept string) (*skeinv1.InspectImageResponse, error) {
	out, err := in.ask(ctx, tag, policy)
	if err != nil || !out.GetResolved() {
		return out, err
	}

	spec := object.ImageSpec{Reference: tag, Digest: out.GetDigest(), MediaType: out.GetMediaType(), Registry: true}
	if kept != "" && kept != spec.Digest && in.isEquivalent(ctx, kept, spec.Digest) {
		out.Digest = kept
	}
	if in.req.GetDryRun() {
		return out, nil
	}

	// All namespaces share the record, so changing an existing one needs a cluster-wide permission.
	mayMove := in.source == "" && in.Allowed(ctx, authz.Action("get", authz.APIGroup, "images/config"))
	if mayMove || object.ImageOf(in.rows, tag) == nil {
		_, err := in.putImage(ctx, spec, func(existing object.ImageSpec) bool { return existing.Registry && existing.Digest != spec.Digest })
		if err != nil {
			return nil, err
		}
	}
	if in.req.GetMaxAgeSeconds() <= 0 || !in.mayDeploy(ctx, in.req.GetNamespace()) {
		return out, nil
	}
	return out, in.recordPull(ctx, tag, in.req.GetNamespace(), out.GetDigest())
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
	var hint string
	if connect.CodeOf(first) == connect.CodeResourceExhausted {
		hint = `free some disk space; "skein status" shows which nodes are full`
	}
	return nil, backend.Errorf(code, backend.ExitFailed, hint, "image %s: %s", req.GetReference(), text)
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

// resolvedAt returns the time from which a periodic pull policy counts in a namespace.
func resolvedAt(img *object.Image, namespace string) time.Time {
	if last, ok := pullsOf(img)[namespace]; ok {
		return last.At
	}
	if at := kind.JSONAnnotation[time.Time](img, annotationResolved); at != nil {
		return *at
	}
	return img.CreationTimestamp.Time
}
