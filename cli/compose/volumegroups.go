package compose

import (
	"fmt"
	"maps"
	"slices"
)

// VolumeGroup is a set of claims that must be on the same node, because Pods share them directly or
// through a chain of other Pods.
type VolumeGroup struct {
	Claims       []string
	Specs        []map[string]any // specs of the Pods that use the claims
	NodeSelector map[string]any   // union of those Pods' node selectors
	At           string
	Conflict     *Note // set if no node can match NodeSelector
}

// VolumeGroups returns the groups of the manifest's claims. It omits NFS volumes, and claims for
// which remote returns true.
func (m *Manifest) VolumeGroups(remote func(claim string) bool) []VolumeGroup {
	var groups []VolumeGroup
	for _, o := range m.Objects {
		spec := nestedObject(o.Template(), "spec")
		group := VolumeGroup{Specs: []object{spec}, At: o.At, NodeSelector: object{}}
		maps.Copy(group.NodeSelector, nestedObject(spec, "nodeSelector"))
		group.Claims = slices.DeleteFunc(claimNames(spec), func(claim string) bool { return m.remoteClaims[claim] || remote(claim) })
		if len(group.Claims) == 0 {
			continue
		}
		groups = slices.DeleteFunc(groups, func(other VolumeGroup) bool { return group.merge(other) })
		slices.Sort(group.Claims)
		group.Claims = slices.Compact(group.Claims)
		groups = append(groups, group)
	}
	return groups
}

// merge adds other to g if they share a claim, and reports whether it did.
func (g *VolumeGroup) merge(other VolumeGroup) bool {
	i := slices.IndexFunc(other.Claims, func(claim string) bool { return slices.Contains(g.Claims, claim) })
	if i < 0 {
		return false
	}
	if g.Conflict == nil {
		g.Conflict = other.Conflict
	}
	for _, key := range sortedKeys(other.NodeSelector) {
		if existing, ok := g.NodeSelector[key]; ok && existing != other.NodeSelector[key] {
			g.Conflict = &Note{
				At: g.At, Hint: "place both services on the same node, or share an NFS volume",
				Text: fmt.Sprintf("the service needs a node with %s=%s, but shares the volume %s with a service that needs %s (%s)", key, existing, other.Claims[i], other.NodeSelector[key], other.At),
			}
		}
		g.NodeSelector[key] = other.NodeSelector[key]
	}
	g.Claims = append(g.Claims, other.Claims...)
	g.Specs = append(g.Specs, other.Specs...)
	return true
}

// Constrained reports whether the group's Pods are restricted to certain nodes.
func (g *VolumeGroup) Constrained() bool { return len(g.NodeSelector) > 0 || g.NodeAffinity() != nil }

// NodeAffinity returns a node affinity that combines the requirements of all Pods in the group, or
// nil. It reads only the first term of each Pod, because the converter generates at most one.
func (g *VolumeGroup) NodeAffinity() map[string]any {
	const required = "requiredDuringSchedulingIgnoredDuringExecution"
	var all []any
	for _, spec := range g.Specs {
		if terms, _ := nestedObject(spec, "affinity", "nodeAffinity", required)["nodeSelectorTerms"].([]any); len(terms) > 0 {
			expressions, _ := nestedObject(terms[0])["matchExpressions"].([]any)
			all = append(all, expressions...)
		}
	}
	if len(all) == 0 {
		return nil
	}
	return object{"nodeAffinity": object{required: object{"nodeSelectorTerms": []any{object{"matchExpressions": all}}}}}
}

// CanSplit reports whether scheduling the Pods one at a time could leave one of them unschedulable.
// That can happen if the first Pod does not bind all of the group's claims, or binds them on a node
// where another Pod cannot run.
func (g *VolumeGroup) CanSplit() bool {
	return len(g.Specs) > 1 && (g.Constrained() || slices.ContainsFunc(g.Specs, func(spec object) bool {
		podClaims := claimNames(spec)
		return slices.ContainsFunc(g.Claims, func(claim string) bool { return !slices.Contains(podClaims, claim) })
	}))
}

func claimNames(spec object) []string {
	var claims []string
	volumes, _ := spec["volumes"].([]any)
	for _, volume := range volumes {
		if name, ok := nestedObject(volume, "persistentVolumeClaim")["claimName"].(string); ok {
			claims = append(claims, name)
		}
	}
	return claims
}
