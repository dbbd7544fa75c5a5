package volumes

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/job"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// HostnameLabel is the key of the node selector that pins a service to one node.
const HostnameLabel = "kubernetes.io/hostname"

// RequiredNode returns the node for the new volumes of a group, or "" if any node will do.
func (v *Setup) RequiredNode(ctx context.Context, group *compose.VolumeGroup) (string, error) {
	if group.Conflict != nil {
		return "", manifest.ValidationError([]compose.Note{*group.Conflict})
	}
	if node, pinned := group.NodeSelector[HostnameLabel].(string); pinned {
		return node, nil
	}
	for _, claim := range group.Claims {
		if node := v.volumes[claim].GetNode(); node != "" {
			return node, nil
		}
	}
	if !group.Constrained() {
		return "", nil
	}

	return v.bind(ctx, group, nil, "")
}

// colocate moves the existing volumes of a group to one node. That is the node that the Compose
// file names, or else the node with the most data. It returns that node, or "" if any node is
// acceptable.
func (v *Setup) colocate(ctx context.Context, group *compose.VolumeGroup) (string, error) {
	used := map[string]int64{}
	for _, claim := range group.Claims {
		if info := v.volumes[claim]; info != nil {
			used[info.GetNode()] += info.GetUsedBytes() + 1
		}
	}
	node, pinned := group.NodeSelector[HostnameLabel].(string)
	for _, other := range slices.Sorted(maps.Keys(used)) {
		if !pinned && used[other] > used[node] {
			node = other
		}
	}
	for _, claim := range group.Claims {
		info := v.volumes[claim]
		if info == nil || info.GetNode() == node {
			continue
		}
		if err := v.ApplyClaims(ctx); err != nil {
			return "", err
		}
		fmt.Fprintf(v.Stderr, "note: %s\n", textutil.Sanitize(fmt.Sprintf("%s: moving volume %s from %s to %s, where the services that use it must run", group.At, claim, info.GetNode(), node)))
		waiter := *v.Wait
		waiter.MakesChange = true
		err := waiter.Follow(ctx, "persistentvolumeclaim/"+claim, v.Now().Add(waiter.Timeout), func(ctx context.Context, remaining time.Duration) (wait.AwaitStream, error) {
			return v.Cluster.MoveVolume(ctx, &skeinv1.MoveVolumeRequest{Namespace: v.Cluster.Namespace, Claim: claim, To: node, TimeoutMs: remaining.Milliseconds()})
		})
		if err != nil {
			return "", err
		}
		if err := v.listVolumes(ctx); err != nil { // the other volumes of its consistency group have moved too
			return "", err
		}
	}
	return node, nil
}

// Timing of the wait for a placeholder Pod.
const (
	placementTimeout = 15 * time.Second
	placementPoll    = 100 * time.Millisecond
)

// bind makes the scheduler bind claims on a node that can run all Pods of a group, and returns that
// node. To do so, it creates a placeholder Pod that combines the constraints of those Pods and
// never starts. If no node fits, the claims stay unbound, and the Pods of the services later report
// the reason.
func (v *Setup) bind(ctx context.Context, group *compose.VolumeGroup, claims []string, node string) (string, error) {
	if err := v.ApplyClaims(ctx); err != nil {
		return "", err
	}
	existing, err := v.mountableClaims(ctx, group)
	if err != nil {
		return "", err
	}
	ref, err := v.createPod(ctx, "placement", placeholderSpec(group, claims, existing, node))
	if err != nil {
		return "", err
	}
	defer job.Remove(ctx, v.Session, v.Cluster, ref.GetObject())
	for deadline := v.Now().Add(placementTimeout); v.Now().Before(deadline); {
		pod, _, err := resource.Read(ctx, v.Cluster, ref.GetObject())
		if err != nil {
			return "", err
		}
		if placed, _ := output.Field(pod, "spec", "nodeName").(string); placed != "" {
			return placed, nil
		}
		if !client.Sleep(ctx, placementPoll) {
			return "", ctx.Err()
		}
	}
	fmt.Fprintf(v.Stderr, "warning: %s\n", textutil.Sanitize(fmt.Sprintf("%s: no single node can run all the services that share the volumes %s", group.At, strings.Join(group.Claims, ", "))))
	return node, nil
}

// mountableClaims returns the claims of a group that have a volume and admit another Pod.
func (v *Setup) mountableClaims(ctx context.Context, group *compose.VolumeGroup) (claims []string, _ error) {
	for _, name := range group.Claims {
		if v.volumes[name] == nil {
			continue
		}

		claim, _, err := resource.Read(ctx, v.Cluster, v.ClaimRef(name))
		if err != nil {
			return nil, err
		}
		modes, _ := output.Field(claim, "spec", "accessModes").([]any)
		if len(v.volumes[name].GetPods()) == 0 || !slices.Contains(modes, any("ReadWriteOncePod")) {
			claims = append(claims, name)
		}
	}
	return claims, nil
}

// placeholderSpec returns a Pod that binds claims on node, or on any suitable node if that is empty.
// The claims in existing have their volumes on node. They tie the Pod to it in place of a selector,
// because the new volumes of a Pod that can run on only one node are not mirrored by default.
func placeholderSpec(group *compose.VolumeGroup, claims, existing []string, node string) map[string]any {
	var volumes, containers []any
	for i, claim := range slices.Concat(claims, existing) {
		volumes = append(volumes, map[string]any{"name": fmt.Sprint("v", i), "persistentVolumeClaim": map[string]any{"claimName": claim}})
	}
	for _, spec := range group.Specs {
		list, _ := spec["containers"].([]any)
		for _, own := range list {
			container := map[string]any{"name": fmt.Sprint("c", len(containers)), "image": "skein.invalid/placeholder", "imagePullPolicy": "Never"}
			// If the node is known, the services may already run there, and their resource requests
			// would be counted twice.
			if resources := output.Field(own, "resources"); resources != nil && node == "" {
				container["resources"] = resources
			}
			containers = append(containers, container)
		}
	}
	selector := maps.Clone(group.NodeSelector)
	if node != "" && len(existing) == 0 {
		selector[HostnameLabel] = node
	}
	spec := map[string]any{"containers": containers, "nodeSelector": selector}
	if len(volumes) > 0 {
		spec["volumes"] = volumes
	}
	if affinity := group.NodeAffinity(); affinity != nil {
		spec["affinity"] = affinity
	}
	return spec
}

// createPod creates a short-lived Pod. The caller deletes it.
func (v *Setup) createPod(ctx context.Context, purpose string, spec map[string]any) (*skeinv1.Applied, error) {
	spec["restartPolicy"] = "Never"
	spec["terminationGracePeriodSeconds"] = 0
	spec["activeDeadlineSeconds"] = 600
	name := "skein-" + purpose + "-" + strings.ToLower(rand.Text()[:5])
	document, err := json.Marshal(map[string]any{"apiVersion": "v1", "kind": "Pod", "metadata": map[string]any{"name": name}, "spec": spec})
	if err != nil {
		return nil, fmt.Errorf("encode pod %s: %w", name, err)
	}
	resp, err := v.Cluster.Apply(ctx, &skeinv1.ApplyRequest{Manifest: document, Filename: name, Namespace: v.Cluster.Namespace, CreateOnly: true})
	if err != nil {
		return nil, err
	}
	return &skeinv1.Applied{
		Object:    &skeinv1.ObjectRef{Kind: "pod", Namespace: v.Cluster.Namespace, Name: name},
		Awaitable: slices.ContainsFunc(resp.GetApplied(), (*skeinv1.Applied).GetAwaitable),
	}, nil
}
