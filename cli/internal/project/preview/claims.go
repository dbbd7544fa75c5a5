package preview

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/project/volumes"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/project/mountopts"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A sourceClaim is a claim of the project that is copied.
type sourceClaim struct {
	Metadata metav1.ObjectMeta
	Spec     struct {
		AccessModes []string
		Resources   map[string]any
	}
}

// withoutOutdated removes the claims of paths that a project has in place again. placed may be nil.
func withoutOutdated(claims []sourceClaim, placed *inplace.Placement) []sourceClaim {
	if placed == nil {
		return claims
	}
	return slices.DeleteFunc(claims, func(c sourceClaim) bool {
		source := c.Metadata.Annotations[compose.SourceAnnotation]
		isLocal := compose.IsLocal(source) || compose.HasLocalName(c.Metadata.Name)
		_, converted := placed.Status.VolumeIn(c.Metadata.Name)
		return isLocal && !converted
	})
}

// A claimMatch pairs a claim of a preview with the source's claim for the same volume of the file.
type claimMatch struct {
	claim    string
	from     *sourceClaim
	external bool // the manifest does not contain the claim
}

// matchClaims returns the volumes of a project that source has too. The names of claims depend on a
// project's history, so it compares what they store. Only the first replica's claims are copied.
func matchClaims(project *compose.Manifest, source string, stored []sourceClaim) []claimMatch {
	var matches []claimMatch

	// add uses the first claim that stores the volume, or else the one with that name that does not
	// record what it stores.
	add := func(match claimMatch, stores func(recorded string) bool) {
		i := slices.IndexFunc(stored, func(c sourceClaim) bool {
			return stores(c.Metadata.Annotations[compose.SourceAnnotation]) && mountopts.Replica(c.Metadata.Annotations) == 0
		})
		if i < 0 {
			i = slices.IndexFunc(stored, func(c sourceClaim) bool {
				return c.Metadata.Name == match.claim && (match.external || c.Metadata.Annotations[compose.SourceAnnotation] == "")
			})
		}
		if i >= 0 && !slices.ContainsFunc(matches, func(m claimMatch) bool { return m.claim == match.claim }) {
			match.from = &stored[i]
			matches = append(matches, match)
		}
	}

	for _, claim := range project.Claims {
		// In the project shop, "name: shop_data" is just the volume data.
		global, named := compose.GlobalName(claim.Source)
		add(claimMatch{claim: claim.Name}, func(recorded string) bool {
			return recorded == claim.Source || named && compose.IsVolumeOf(recorded, source, global)
		})
	}

	for _, e := range project.External {
		if e.Kind != "persistentvolumeclaim" {
			continue
		}
		add(claimMatch{claim: e.Name, external: true}, func(recorded string) bool {
			global, named := compose.GlobalName(recorded)
			return named && compose.Namespace(global) == e.Name
		})
	}

	return matches
}

// claimSetup creates the claims of a preview.
type claimSetup struct{ *volumes.Setup }

// prepareCopiedClaims creates the claims that receive a source's data, and returns them with the nodes
// that their services need.
func (v claimSetup) prepareCopiedClaims(ctx context.Context, matches []claimMatch) ([]*skeinv1.CopiedClaim, error) {
	if err := v.ApplyClaims(ctx); err != nil {
		return nil, err
	}

	var claims []*skeinv1.CopiedClaim
	for _, m := range matches {
		prepare := v.inheritFileIndex
		if m.external {
			prepare = v.createExternalClaim
		}
		if err := prepare(ctx, m); err != nil {
			return nil, err
		}
		claims = append(claims, &skeinv1.CopiedClaim{Claim: m.claim, From: m.from.Metadata.Name})
	}

	for _, group := range v.Manifest.Project.VolumeGroups(func(string) bool { return false }) {
		inGroup := func(c *skeinv1.CopiedClaim) bool { return slices.Contains(group.Claims, c.GetClaim()) }
		if !slices.ContainsFunc(claims, inGroup) {
			continue
		}

		node, err := v.RequiredNode(ctx, &group)
		if err != nil {
			return nil, err
		}
		for _, c := range claims {
			if inGroup(c) {
				c.Node = node
			}
		}
	}

	return claims, nil
}

// inheritFileIndex records which local files the source's volume has received. The apply then copies
// only the files in which this checkout differs.
func (v claimSetup) inheritFileIndex(ctx context.Context, m claimMatch) error {
	annotations := map[string]string{}
	for _, key := range []string{compose.ChecksumAnnotation, localfiles.IndexAnnotation} {
		if value := m.from.Metadata.Annotations[key]; value != "" {
			annotations[key] = value
		}
	}
	if len(annotations) == 0 {
		return nil
	}

	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": annotations}})
	if err != nil {
		return fmt.Errorf("encode the patch: %w", err)
	}
	_, err = v.Cluster.Patch(client.Idempotent(ctx), &skeinv1.PatchRequest{Object: v.ClaimRef(m.claim), MergePatch: patch})

	return err
}

// createExternalClaim creates the claim of an external volume with the source's size, unless the user has
// created one.
func (v claimSetup) createExternalClaim(ctx context.Context, m claimMatch) error {
	if resource.Exists(ctx, v.Cluster, v.ClaimRef(m.claim)) {
		return nil
	}

	document, err := json.Marshal(map[string]any{
		"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": map[string]any{"name": m.claim},
		"spec": map[string]any{"accessModes": m.from.Spec.AccessModes, "resources": m.from.Spec.Resources},
	})
	if err != nil {
		return fmt.Errorf("encode claim %s: %w", m.claim, err)
	}

	request := &skeinv1.ApplyRequest{Manifest: document, Filename: m.claim, Namespace: v.Cluster.Namespace, CreateOnly: true}
	if _, err := v.Cluster.Apply(ctx, request); err != nil {
		return err
	}
	v.Options.PrintResult(v.ClaimRef(m.claim), "created")

	return nil
}
