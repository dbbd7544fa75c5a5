package movein

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/mountopts"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// createClaims creates the claims of the manifest and of the imports. They get no volume yet.
func (c *conversion) createClaims(ctx context.Context, imports []plan.Import) error {
	project := *c.manifest.Project
	project.Objects = slices.DeleteFunc(slices.Clone(project.Objects), func(o compose.Object) bool {
		return o.Fields["kind"] != "PersistentVolumeClaim" && o.Fields["kind"] != "PersistentVolume"
	})
	if len(project.Objects) > 0 {
		claims, err := manifest.FromProject(&project)
		if err != nil {
			return err
		}
		request := manifest.NewRequest(claims, c.request())
		request.MoreFollows = true
		if _, err := c.cluster.Apply(client.Idempotent(ctx), request); err != nil {
			return claims.Locate(err)
		}
	}

	for _, v := range imports {
		if v.Claim == "" {
			continue
		}
		if err := c.adaptClaim(ctx, &project, v); err != nil {
			return err
		}
	}
	return nil
}

// adaptClaim creates the claim of an import if the manifest lacks it, and enlarges it if necessary.
func (c *conversion) adaptClaim(ctx context.Context, project *compose.Manifest, v plan.Import) error {
	ref := &skeinv1.ObjectRef{Kind: "persistentvolumeclaim", Namespace: c.cluster.Namespace, Name: v.Claim}
	if (v.External || v.ReplicaOf != "") && !resource.Exists(ctx, c.cluster, ref) {
		if err := applyObject(ctx, c.cluster, extraClaim(project, v)); err != nil {
			return err
		}
	}
	if v.Size == 0 {
		return nil
	}

	claim, _, err := resource.Read(ctx, c.cluster, ref)
	if err != nil {
		return err
	}
	text, _ := output.Field(claim, "spec", "resources", "requests", "storage").(string)
	if size, _ := spec.ClaimBytes(text); size >= v.Size {
		return nil
	}

	// The file states no size, so the larger one is a default too.
	const format = `{"metadata": {"annotations": {%q: "%[2]dGi"}}, "spec": {"resources": {"requests": {"storage": "%[2]dGi"}}}}`
	patch := fmt.Appendf(nil, format, plan.DefaultSizeAnnotation, v.Size>>30)
	_, err = c.cluster.Patch(client.Idempotent(ctx), &skeinv1.PatchRequest{Object: ref, MergePatch: patch})
	return err
}

// extraClaim returns the claim of an external volume, or of a further replica's anonymous volume.
func extraClaim(project *compose.Manifest, v plan.Import) map[string]any {
	annotations := map[string]any{plan.DefaultSizeAnnotation: spec.DefaultClaimSize}
	meta := map[string]any{"name": v.Claim, "annotations": annotations}
	claim := map[string]any{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": meta, "spec": map[string]any{
		"accessModes": []string{"ReadWriteOnce"}, "resources": map[string]any{"requests": map[string]string{"storage": spec.DefaultClaimSize}},
	}}

	for _, model := range project.Objects {
		if model.Name() != v.ReplicaOf {
			continue
		}
		inherited, _ := output.Field(model.Fields, "metadata", "annotations").(map[string]any)
		maps.Copy(annotations, inherited)
		annotations[mountopts.AnnotationReplica] = strconv.Itoa(v.Replica)
		meta["labels"] = output.Field(model.Fields, "metadata", "labels")
		claim["spec"] = model.Fields["spec"]
	}
	return claim
}

func (s *clusterSteps) Transfer(ctx context.Context, g *plan.Group, records []*dockerproject.Project, step dockerproject.Step) error {
	var total int64
	for _, p := range g.Projects {
		for _, v := range p.Imports {
			if v.Copied {
				total += v.Work()
			}
		}
	}

	if step == dockerproject.CopyAhead && total > 0 {
		s.Printf("Copying the volumes of %s (%s) while Docker serves", g.Names(), bytesize.Decimal(total))
	}
	return s.Host.Transfer(ctx, handover.NewCluster(s.opt, s.cluster), records, step, total)
}

// Mirror converts all claims at the same time, so that the leader restarts their Pods only once.
func (s *clusterSteps) Mirror(ctx context.Context, namespace string, claims []string) error {
	cluster := s.in(namespace)
	waiter, err := s.opt.NewWaiter(cluster)
	if err != nil {
		return err
	}
	waiter.MakesChange = true

	failures := make([]error, len(claims))
	var converting sync.WaitGroup
	for i, claim := range claims {
		converting.Go(func() {
			open := func(ctx context.Context, remaining time.Duration) (wait.AwaitStream, error) {
				return cluster.ConvertVolume(ctx, &skeinv1.ConvertVolumeRequest{Namespace: namespace, Claim: claim, Mirrored: true, TimeoutMs: remaining.Milliseconds()})
			}
			failures[i] = waiter.Follow(ctx, "persistentvolumeclaim/"+claim, s.Session.Now().Add(conversionTimeout), open)
		})
	}
	converting.Wait()
	return clierr.Join(failures)
}

// conversionTimeout limits the wait for a conversion, which continues in the cluster.
const conversionTimeout = 24 * time.Hour
