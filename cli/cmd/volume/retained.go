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
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// DeletedRetention is how long the data of a deleted claim is kept, unless its volume is retained.
const DeletedRetention = 7 * 24 * time.Hour

// retainedYear is the expiry year that marks a volume as retained indefinitely.
const retainedYear = 9999

// listKept prints the volumes that can be undeleted. Times include seconds, because consecutive
// restores can replace several volumes within a minute.
func listKept(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, claim string, kept []deletedVolume) {
	known := map[string]*skeinv1.VolumeInfo{}
	resp, err := cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: cluster.Namespace, Claims: []string{claim}})
	if err != nil {
		resp = nil // print the list without details
	}
	for _, v := range resp.GetVolumes() {
		known[v.GetVolume()] = v
	}
	fmt.Fprintf(s.Stderr, "data kept from earlier claims named %q:\n", claim)
	for i := range kept {
		name := kept[i].Metadata.Name
		until := kept[i].keptUntil()
		fmt.Fprintf(s.Stderr, "  --volume %s  %s\n", textutil.Sanitize(name), releaseText(known[name], until)+historyText(known[name], until))
	}
	for _, v := range resp.GetVolumes() {
		for _, old := range v.GetRemains() {
			fmt.Fprintf(s.Stderr, "  left by a failover: %s\n", remainsText(v, old))
		}
	}
}

// releaseText describes how and when a volume was released from its claim. v may be nil.
func releaseText(v *skeinv1.VolumeInfo, until time.Time) string {
	text := "deleted"
	switch {
	case v.GetReplacedByAdoption():
		text = "replaced by an adoption"
	case v.GetReplaced():
		text = "replaced by a restore"
	}
	if until.Year() >= retainedYear { // the deletion time cannot be derived from an indefinite expiry
		return text + ", and retained"
	}
	return text + " " + formatTime(until.Add(-DeletedRetention).Unix())
}

// historyText describes when a kept volume was created, when a Pod last used it, and its size.
// Unknown values are omitted.
func historyText(v *skeinv1.VolumeInfo, until time.Time) (text string) {
	if v.GetMade() > 0 {
		text += ", created " + formatTime(v.GetMade())
	}
	if at := v.GetUnusedSince(); at > 0 && at < until.Add(-DeletedRetention).Unix() {
		text += ", last used " + formatTime(at)
	}
	if v.GetMeasured() {
		text += ", " + bytesize.BinaryWithUnit(v.GetUsedBytes())
	}
	return text
}

// remainsText describes the data that a failover left on a node, and how to save it.
func remainsText(v *skeinv1.VolumeInfo, old *skeinv1.VolumeRemains) string {
	text := fmt.Sprintf("node %s still has the data from before the failover, kept since %s", textutil.Sanitize(old.GetNode()), formatTime(old.GetSince()))
	if old.GetWritten() > 0 {
		text += ", last written at " + formatTime(old.GetWritten())
	}
	return fmt.Sprintf("%s; run \"skein volume backup %s FILE --remains %s\" to save that data", text, textutil.Sanitize(v.GetClaim()), textutil.Sanitize(old.GetNode()))
}

// formatTime formats a Unix time with seconds, to distinguish times that are close together.
func formatTime(seconds int64) string {
	return time.Unix(seconds, 0).UTC().Format("2006-01-02 15:04:05 MST")
}

// shortID returns a prefix of a volume name that is long enough to identify it.
func shortID(volume string) string {
	const length = len("pvc-") + 8
	return volume[:min(len(volume), length)]
}

// fullID expands a prefix of a volume name. If no volume or more than one matches, it returns
// prefix unchanged.
func fullID(kept []deletedVolume, prefix string) string {
	matches := slices.DeleteFunc(slices.Clone(kept), func(v deletedVolume) bool { return !strings.HasPrefix(v.Metadata.Name, prefix) })
	if prefix == "" || len(matches) != 1 {
		return prefix
	}
	return matches[0].Metadata.Name
}

// foldDeleted returns the volumes that have a claim, and a line about the others, if any.
func foldDeleted(all []*skeinv1.VolumeInfo) (current []*skeinv1.VolumeInfo, line string) {
	var bytes int64
	for _, v := range all {
		if v.GetKeptUntil() > 0 || v.GetRemoving() {
			bytes += v.GetUsedBytes()
		} else {
			current = append(current, v)
		}
	}

	size := ""
	if bytes > 0 {
		size = " (" + bytesize.BinaryWithUnit(bytes) + ")"
	}
	switch count := len(all) - len(current); count {
	case 0:
		return current, ""
	case 1:
		return current, "1 deleted or replaced volume" + size + " is not shown; add --deleted to list it"
	default:
		return current, fmt.Sprintf("%d deleted or replaced volumes%s are not shown; add --deleted to list them", count, size)
	}
}
