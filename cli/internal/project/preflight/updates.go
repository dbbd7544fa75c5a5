package preflight

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// UpdateWarnings returns why the cluster will not update a project as its file requests. It omits what
// it cannot read, which "skein status" reports later.
func UpdateWarnings(ctx context.Context, cluster *client.Cluster, project *compose.Manifest) (warnings []cmdutil.StandingWarning) {
	if len(project.Updates) == 0 {
		return nil
	}

	images, _ := cluster.ListImages(ctx, &skeinv1.ListImagesRequest{Namespace: cluster.Namespace}) // see above
	for _, rule := range project.Updates {
		if isPushed(images.GetImages(), rule.Reference) {
			text := rule.Services[0] + " gets no updates, because its image was pushed or imported"
			warnings = append(warnings, cmdutil.StandingWarning{At: rule.At, Text: text})
		}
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
