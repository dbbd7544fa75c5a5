package volume

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// listUnknown returns the volumes on the nodes' disks that the cluster does not know. It returns none if
// the user may not list them.
func listUnknown(ctx context.Context, cluster *client.Cluster) ([]*skeinv1.UnknownVolume, error) {
	resp, err := cluster.ListUnknownVolumes(ctx, &skeinv1.ListUnknownVolumesRequest{})
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		return nil, nil
	}
	return resp.GetVolumes(), err
}

// An undeletion is what the user has asked to undelete.
type undeletion struct {
	namespace, claim string
	volume           string // the value of --volume
}

// chooseUnknown returns the unknown volume to adopt, or nil if the request is not for one. kept has the
// deleted volumes of the claim. If several volumes match, it returns them as choices instead.
func (u undeletion) chooseUnknown(unknown []*skeinv1.UnknownVolume, kept []deletedVolume) (chosen *skeinv1.UnknownVolume, choices []*skeinv1.UnknownVolume) {
	var current []*skeinv1.UnknownVolume
	for _, v := range unknown {
		matches := v.GetNamespace() == u.namespace && v.GetClaim() == u.claim
		if u.volume != "" {
			// Only the whole name selects the volume of another claim, so a typing error cannot.
			matches = v.GetVolume() == u.volume || matches && strings.HasPrefix(v.GetVolume(), u.volume)
		}
		if !matches {
			continue
		}

		choices = append(choices, v)
		if !v.GetDeleted() {
			current = append(current, v)
		}
	}

	switch {
	case slices.ContainsFunc(kept, func(v deletedVolume) bool { return strings.HasPrefix(v.Metadata.Name, u.volume) }):
		return nil, choices
	case len(choices) == 1:
		return choices[0], nil
	case len(current) == 1 && u.volume == "":
		return current[0], nil
	}
	return nil, choices
}

// adoptUnknown adopts the unknown volume that the user has asked for. handled is false if there is none.
func adoptUnknown(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, u undeletion, kept []deletedVolume) (handled bool, _ error) {
	unknown, err := listUnknown(ctx, cluster)
	if err != nil {
		return true, err
	}

	chosen, choices := u.chooseUnknown(unknown, kept)
	if chosen != nil {
		if err := adopt(ctx, s, cluster, u, chosen); err != nil {
			return true, err
		}
		noteOtherClaims(s, u, unknown)
		return true, nil
	}
	if len(choices) == 0 {
		return false, nil
	}

	if len(kept) > 0 {
		listKept(ctx, s, cluster, u.claim, kept)
	}
	fmt.Fprintln(s.Stderr, "data that the cluster does not know:")
	for _, v := range choices {
		note := ""
		if v.GetDeleted() {
			note = "; it had been deleted or replaced"
		}
		fmt.Fprintf(s.Stderr, "  %s\n", textutil.Sanitize("--volume "+v.GetVolume()+"  on "+v.GetNode()+" in "+v.GetPath()+note))
	}
	return true, clierr.Failed("choose one of the volumes above",
		"several volumes have data of persistentvolumeclaim %q in namespace %q; nothing was changed", u.claim, u.namespace)
}

// noteOtherClaims names the other claims of the namespace that have unknown data.
func noteOtherClaims(s *cmdutil.Session, u undeletion, unknown []*skeinv1.UnknownVolume) {
	var claims []string
	for _, v := range unknown {
		if v.GetNamespace() == u.namespace && v.GetClaim() != u.claim && !v.GetDeleted() {
			claims = append(claims, v.GetClaim())
		}
	}

	if len(claims) > 0 {
		fmt.Fprintf(s.Stderr, "note: these claims of the namespace also have data that is not adopted: %s\n", textutil.Sanitize(strings.Join(slices.Compact(claims), ", ")))
	}
}

// unknownHint returns a hint that leads to the unknown volumes, or "" if there are none.
func unknownHint(ctx context.Context, cluster *client.Cluster, claim string) string {
	unknown, _ := listUnknown(ctx, cluster) // the caller has another hint
	for _, v := range unknown {
		if v.GetClaim() == claim {
			return fmt.Sprintf("to adopt the volume of that claim in namespace %s: skein volume undelete %s -n %s",
				textutil.Sanitize(v.GetNamespace()), textutil.ShellQuote(claim), textutil.ShellQuote(v.GetNamespace()))
		}
	}

	if len(unknown) == 0 {
		return ""
	}
	return `run "skein status" to list the volumes on the nodes' disks that the cluster does not know`
}

func adopt(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, u undeletion, v *skeinv1.UnknownVolume) error {
	if v.GetProblem() != "" {
		return clierr.Failed(`copy its files to a directory, and load them with "skein volume import"`,
			"cannot adopt %s on node %s: %s", v.GetPath(), v.GetNode(), v.GetProblem())
	}

	// The name of a volume has none of the namespace's settings.
	var former deletedVolume
	former.Spec.ClaimRef.Name = u.claim
	if err := undeleteNamespace(ctx, s, cluster, &former); err != nil {
		return err
	}

	resp, err := cluster.AdoptVolume(ctx, &skeinv1.AdoptVolumeRequest{Namespace: u.namespace, Claim: u.claim, Volume: v.GetVolume()})
	if err != nil {
		return err
	}
	s.Warn(resp.GetWarnings())
	fmt.Fprintln(s.Text(), textutil.Sanitize("persistentvolumeclaim/"+u.claim+" adopted volume "+v.GetVolume()+" on "+resp.GetNode()))

	if old := resp.GetReplaced(); old != "" {
		former.Metadata.Name = old
		former.Spec.ClaimRef.Namespace = u.namespace
		fmt.Fprintf(s.Stderr, "note: the claim's previous volume is set aside; to return to it: %s\n", s.QualifyHint(switchCommand(&former)))
	}
	if images := resp.GetImages(); len(images) > 0 {
		fmt.Fprintf(s.Stderr, "note: the project stays stopped until you apply it, with the images that last ran on this data: %s\n",
			textutil.Sanitize(strings.Join(images, ", ")))
	}
	return nil
}
