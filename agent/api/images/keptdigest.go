package images

import (
	"cmp"
	"context"
	"maps"
	"runtime"
	"slices"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// checkReplaceable returns an error if the project owner has data, so that only a user may replace a
// digest that no longer exists.
func (in *inspection) checkReplaceable(owner, digest string) error {
	hasData, err := in.hasData(owner)
	if err != nil || !hasData {
		return err
	}

	action := "add --pull, which moves every tag of the project to its newest image"
	if in.req.GetPullPolicy() == skeinv1.PullPolicy_PULL_POLICY_NEVER {
		action = `upload it with "skein image push"`
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "to use the tag's current version, back up the data, then "+action,
		"project %s uses image %s (%.19s), which is on no reachable node and cannot be pulled; another version could damage its data", owner, in.ref, digest)
}

// hasData reports whether a project has a claim, or writes to a host path. A held project may have data
// that the cluster does not know.
func (in *inspection) hasData(namespace string) (bool, error) {
	if len(in.rows.List(release.KindHistory, namespace, release.IndexHeld)) > 0 {
		return true, nil
	}
	if len(in.rows.List(object.KindPersistentVolumeClaim, namespace, "")) > 0 {
		return true, nil
	}

	var workloads []object.Object
	for _, kind := range object.KindsByName {
		if kind.PodTemplate == nil || !kind.Manifest {
			continue
		}
		for _, row := range in.rows.List(kind.Name, namespace, object.LabelIndex(release.LabelProject, namespace)) {
			workload, err := object.DecodeAny(row)
			if err != nil {
				return false, err
			}
			workloads = append(workloads, workload)
		}
	}
	return object.MountsOf(nil, workloads...).Writable(), nil
}

// isEquivalent reports whether a project can stay on the digest kept instead of moving to next: they
// differ only in attestations or in platforms that no node has, and the registry still has both. If that
// cannot be determined, the project moves.
func (in *inspection) isEquivalent(ctx context.Context, kept, next string) bool {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()

	architectures, err := in.architectures()
	if err != nil {
		return false
	}
	q := autoupdate.Query{Reference: in.ref, Architectures: architectures}
	before, err := in.Cfg.ImageManager.Variants(ctx, q, kept)
	if err != nil || len(before) == 0 {
		return false
	}
	after, err := in.Cfg.ImageManager.Variants(ctx, q, next)
	if err != nil {
		return false
	}

	if object.ImageFromDocker(in.rows, in.req.GetNamespace(), kept) != nil { // the cluster stores it, and no registry does
		return maps.EqualFunc(before, after, autoupdate.Variant.SameImage)
	}
	same := maps.EqualFunc(before, after, func(a, b autoupdate.Variant) bool { return a.Manifest == b.Manifest })
	return same && in.CheckRegistry(ctx, object.EarlierImage(in.ref, kept)) == nil
}

// architectures returns those of the nodes.
func (in *inspection) architectures() (names []string, _ error) {
	for _, row := range in.rows.List(object.KindNode, "", "") {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, err
		}
		names = append(names, cmp.Or(node.Labels[corev1.LabelArchStable], runtime.GOARCH))
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
