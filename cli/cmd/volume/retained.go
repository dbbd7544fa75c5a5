package volume

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// DeletedRetention is how long the data of a deleted claim is kept, unless its volume is to be retained.
const DeletedRetention = 7 * 24 * time.Hour

// retainedYear is in which the data of a volume may go that is to be retained.
const retainedYear = 9999

// listKept says which data there is to choose from. Several may have been kept within a minute, as by
// one restore after the other.
func listKept(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, claim string, kept []deletedVolume) {
	known := map[string]*skeinv1.VolumeInfo{}
	answer, err := cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: cluster.Namespace, Claims: []string{claim}})
	if err != nil {
		answer = nil // what follows says what is known without it
	}
	for _, v := range answer.GetVolumes() {
		known[v.GetVolume()] = v
	}
	fmt.Fprintf(s.Stderr, "kept of claims %q:\n", claim)
	for i := range kept {
		name, until := kept[i].Metadata.Name, kept[i].keptUntil()
		fmt.Fprintf(s.Stderr, "  --volume %s  %s\n", textutil.Sanitize(name), endOf(known[name], until)+lifeOf(known[name], until))
	}
	for _, v := range answer.GetVolumes() {
		for _, old := range v.GetRemains() {
			fmt.Fprintf(s.Stderr, "  left by a failover: %s\n", remainsText(v, old))
		}
	}
}

// endOf says how a claim has lost its volume, and when. What is known of the volume may be nil.
func endOf(v *skeinv1.VolumeInfo, until time.Time) string {
	text := "deleted"
	if v.GetReplaced() {
		text = "replaced by a restore"
	}
	if until.Year() >= retainedYear { // the end of what is kept for ever tells nothing
		return text + ", and retained"
	}
	return text + " " + momentOf(until.Add(-DeletedRetention).Unix())
}

// lifeOf says since when a kept volume had data, when a Pod last wrote to it, as far as that is known, and
// how much there is.
func lifeOf(v *skeinv1.VolumeInfo, until time.Time) (text string) {
	if v.GetMade() > 0 {
		text += ", made " + momentOf(v.GetMade())
	}
	if at := v.GetUnusedSince(); at > 0 && at < until.Add(-DeletedRetention).Unix() {
		text += ", last used " + momentOf(at)
	}
	if v.GetMeasured() {
		text += ", " + bytesize.BinaryWithUnit(v.GetUsedBytes())
	}
	return text
}

// remainsText tells what an earlier owner of a volume has left, and how it is saved.
func remainsText(v *skeinv1.VolumeInfo, old *skeinv1.VolumeRemains) string {
	text := fmt.Sprintf("%s, since %s: what was there when it was lost, before the work went on elsewhere", textutil.Sanitize(old.GetNode()), momentOf(old.GetSince()))
	if old.GetWritten() > 0 {
		text += ", last written to at " + momentOf(old.GetWritten())
	}
	return fmt.Sprintf("%s; \"skein volume backup %s FILE --remains %s\" saves it", text, textutil.Sanitize(v.GetClaim()), textutil.Sanitize(old.GetNode()))
}

// momentOf tells moments apart that may be close to each other.
func momentOf(seconds int64) string {
	return time.Unix(seconds, 0).UTC().Format("2006-01-02 15:04:05 MST")
}

// shortID is enough of a volume's name to tell it from others.
func shortID(volume string) string {
	const letters = len("pvc-") + 8
	return volume[:min(len(volume), letters)]
}

// fullID finds the volume that a person means by the first letters of its name. Where that may be none or
// several it is what they gave.
func fullID(kept []deletedVolume, given string) string {
	fits := slices.DeleteFunc(slices.Clone(kept), func(v deletedVolume) bool { return !strings.HasPrefix(v.Metadata.Name, given) })
	if given == "" || len(fits) != 1 {
		return given
	}
	return fits[0].Metadata.Name
}
