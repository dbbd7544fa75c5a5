// Package volumes places the volumes of a Compose project, and imports local files into the new
// ones.
package volumes

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Setup prepares the volumes of a project before its workloads are applied.
type Setup struct {
	*cmdutil.Session
	Options  *options.Options
	Cluster  *client.Cluster
	Manifest *manifest.Manifest
	Request  *skeinv1.ApplyRequest
	Pods     []corev1.Pod
	Wait     *wait.Waiter // enabled even with --no-wait, because later steps depend on it

	volumes map[string]*skeinv1.VolumeInfo // volumes that hold data, by claim
	oneOff  bool                           // for "run": running containers are not about to be replaced
	claimed bool                           // the claims of the manifest have been applied
}

// NewSetup reads the volumes and the Pods of a project.
func NewSetup(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) (*Setup, error) {
	wait, err := opt.NewWaiter(cluster)
	if err != nil {
		return nil, err
	}
	wait.Disabled = false
	v := &Setup{Session: opt.Session, Options: opt, Cluster: cluster, Manifest: m, Request: request, Wait: wait}
	if v.Pods, err = live.Pods(ctx, cluster); err != nil {
		return nil, err
	}
	return v, v.listVolumes(ctx)
}

// Fill moves the volumes that services share to one node, and imports local files into the new
// ones. It returns the claims that had no data.
func Fill(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) (newClaims []string, _ error) {
	v, err := NewSetup(ctx, opt, cluster, m, request)
	if err != nil {
		return nil, err
	}

	for _, claim := range m.Project.Claims {
		if v.volumes[claim.Name] == nil {
			newClaims = append(newClaims, claim.Name)
		}
	}

	return newClaims, v.prepareAll(ctx)
}

// prepareAll prepares every volume of the project. It leaves the edits of local files to the release.
func (v *Setup) prepareAll(ctx context.Context) error {
	warnSharedNames(ctx, v.Options, v.Cluster, v.Manifest.Project)
	warnSharedDirs(ctx, v.Session, v.Cluster, v.Manifest.Project)
	v.warnUnmounted()

	return v.prepareGroups(ctx, func(string) bool { return true })
}

// PrepareForRun prepares only the volumes in m, which is the part of a project that a one-off
// Pod needs. It replaces no workload.
func PrepareForRun(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) error {
	v, err := NewSetup(ctx, opt, cluster, m, request)
	if err != nil {
		return err
	}
	v.oneOff = true
	return v.prepareGroups(ctx, func(claim string) bool {
		return slices.ContainsFunc(m.Documents, func(d compose.Document) bool { return d.Object == "persistentvolumeclaim/"+claim })
	})
}

// prepareGroups prepares each volume group that contains a claim for which needed returns true.
func (v *Setup) prepareGroups(ctx context.Context, needed func(claim string) bool) error {
	groups := v.Manifest.Project.VolumeGroups(func(claim string) bool { return v.volumes[claim] != nil && v.volumes[claim].GetNode() == "" })
	groups = slices.DeleteFunc(groups, func(g compose.VolumeGroup) bool { return !slices.ContainsFunc(g.Claims, needed) })
	for _, group := range groups {
		if group.Conflict != nil {
			return manifest.ValidationError([]compose.Note{*group.Conflict})
		}
		if err := v.checkSources(group.Claims); err != nil {
			return err
		}
	}
	for _, group := range groups {
		if err := v.prepareGroup(ctx, &group); err != nil {
			return err
		}
		v.noteStalePaths(group.Claims)
	}
	return nil
}

func (v *Setup) listVolumes(ctx context.Context) error {
	list, err := v.Cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: v.Cluster.Namespace})
	v.volumes = live.VolumesByClaim(withoutUnbound(list.GetVolumes(), v.Manifest.Project.Claims))
	return err
}

// withoutUnbound removes the entries of the project's claims that have no volume yet. "run" and an
// interrupted apply leave such claims, and their local files must still be copied. An external claim
// keeps its entry, because it may be waiting for an NFS volume.
func withoutUnbound(list []*skeinv1.VolumeInfo, claims []compose.Claim) []*skeinv1.VolumeInfo {
	return slices.DeleteFunc(list, func(info *skeinv1.VolumeInfo) bool {
		declared := slices.ContainsFunc(claims, func(claim compose.Claim) bool { return claim.Name == info.GetClaim() })
		return declared && info.GetVolume() == ""
	})
}

func (v *Setup) prepareGroup(ctx context.Context, group *compose.VolumeGroup) error {
	node, err := v.colocate(ctx, group)
	if err != nil {
		return err
	}
	var copies []func(node string) (string, error)
	var empty []string
	for _, claim := range group.Claims {
		if v.volumes[claim] == nil {
			v.noteMissingDirs(claim)
		}

		dirIndex := slices.IndexFunc(v.Manifest.Project.LocalCopies, func(f compose.LocalCopy) bool { return f.Claim == claim })
		switch old := v.unsavedVolumes(claim); {
		case len(old) > 0:
			copies = append(copies, func(node string) (string, error) { return v.saveImageVolumes(ctx, old, node) })
		case dirIndex >= 0 && v.volumes[claim] == nil:
			copies = append(copies, func(node string) (string, error) {
				return v.copyDir(ctx, v.Manifest.Project.LocalCopies[dirIndex], node)
			})
		case dirIndex >= 0:
			if err := v.applyClaimsIfDeleted(ctx, claim); err != nil {
				return err
			}
		case v.volumes[claim] == nil:
			empty = append(empty, claim)
		}
	}
	if len(empty) > 0 && group.CanSplit() || len(copies) > 0 && node == "" && group.Constrained() {
		if node, err = v.bind(ctx, group, empty, node); err != nil {
			return err
		}
	}
	for _, run := range copies {
		if node, err = run(node); err != nil {
			return err
		}
	}
	return nil
}

// ApplyClaims applies the namespace and the claims, so that the source of each claim is recorded
// before data is copied into it.
func (v *Setup) ApplyClaims(ctx context.Context) error {
	if v.claimed {
		return nil
	}
	v.claimed = true
	documents, err := v.Manifest.Project.Documents()
	if err != nil {
		return err
	}
	documents = slices.DeleteFunc(documents, func(d compose.Document) bool {
		return !strings.HasPrefix(d.Object, "namespace/") && !strings.HasPrefix(d.Object, "persistentvolume")
	})
	part := manifest.FromDocuments(v.Manifest.Project, documents)
	request := manifest.NewRequest(part, v.Request)
	request.MoreFollows = true
	part.Warned = v.Manifest.Warned
	resp, err := v.Cluster.Apply(ctx, request)
	if err != nil {
		return part.Locate(err)
	}
	manifest.WarnOnce(v.Session, part, resp.GetWarnings())
	for _, applied := range resp.GetApplied() {
		if name := resource.FormatRef(applied.GetObject()); !v.Manifest.Warned[name] {
			v.Manifest.Warned[name] = true
			v.Options.PrintResult(applied.GetObject(), applied.GetAction())
		}
	}
	return nil
}
