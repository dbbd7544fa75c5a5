package preflight

import (
	"cmp"
	"context"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// UpdateWarnings returns why the cluster will not update a project as its file requests. It omits what
// it cannot read, which "skein status" reports later.
func UpdateWarnings(ctx context.Context, cluster *client.Cluster, project *compose.Manifest) (warnings []cmdutil.StandingWarning) {
	if len(project.Updates) == 0 {
		return nil
	}
	warn := func(at, text string) { warnings = append(warnings, cmdutil.StandingWarning{At: at, Text: text}) }

	version, err := cluster.Version(ctx, &skeinv1.VersionRequest{})
	if err == nil && !version.GetRunsReleases() {
		warn(project.Updates[0].At, "x-skein.update has no effect until all nodes have been upgraded")
		return warnings
	}

	images, _ := cluster.ListImages(ctx, &skeinv1.ListImagesRequest{Namespace: cluster.Namespace}) // see above
	automatic := ""
	for _, rule := range project.Updates {
		if isPushed(images.GetImages(), rule.Reference) {
			warn(rule.At, rule.Services[0]+" gets no updates, because its image was pushed or imported")
		} else if rule.Mode == autoupdate.Auto {
			automatic = cmp.Or(automatic, rule.At)
		}
	}
	if automatic == "" || err != nil || version.GetRehearses() { // the leader then describes the coverage
		return warnings
	}

	mirrored := MirroredClaims(ctx, cluster)
	lacksSnapshots := func(claim string) bool {
		isMirrored, known := mirrored[claim]
		return known && !isMirrored
	}
	if obstacle := project.TrialObstacle(lacksSnapshots); obstacle != "" {
		warn(automatic, "updates will be reported but not installed, because "+obstacle+"; once all nodes have been upgraded, "+
			"storage without snapshots gets a rehearsal instead, and has no way back once the second run starts")
	}
	return warnings
}

// MirroredClaims reports for each claim with a volume whether that is mirrored. The result is empty if
// the volumes cannot be listed.
func MirroredClaims(ctx context.Context, cluster *client.Cluster) map[string]bool {
	list, _ := cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: cluster.Namespace}) // see above
	mirrored := map[string]bool{}
	for _, v := range list.GetVolumes() {
		if v.GetVolume() != "" && v.GetKeptUntil() == 0 {
			mirrored[v.GetClaim()] = v.GetMirror() != nil
		}
	}
	return mirrored
}

func isPushed(images []*skeinv1.ImageEntry, reference string) bool {
	matches := func(name string) bool { return compose.NormalizeImage(name) == compose.NormalizeImage(reference) }
	return slices.ContainsFunc(images, func(image *skeinv1.ImageEntry) bool {
		return image.GetPushed() && slices.ContainsFunc(image.GetReferences(), matches)
	})
}
