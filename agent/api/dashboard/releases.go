package dashboard

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A releaseList holds the releases of the Compose project that an application belongs to.
type releaseList struct {
	Undo     string
	Releases []releaseRow
}

type releaseRow struct {
	*skeinv1.ReleaseInfo
	Applied, DataKept time.Time
	ShortHash         string
	Tone              tone
	Digests           []string
}

var outcomeTones = map[release.Outcome]tone{
	release.Succeeded: good, release.Failed: bad, release.RolledBack: bad, release.Interrupted: warning,
	release.InProgress: busy, release.RollingOut: busy, release.Replaced: neutral,
}

// releases returns the releases of a workload's project. It returns nil if there are none, or if the
// caller may not list them.
func (s *server) releases(ctx context.Context, workload object.Object) *releaseList {
	if workload.GetLabels()[release.LabelProject] != workload.GetNamespace() {
		return nil
	}
	resp, err := s.rollouts.ListReleases(ctx, &skeinv1.ListReleasesRequest{Namespace: workload.GetNamespace()})
	if err != nil || len(resp.GetReleases()) == 0 {
		return nil
	}

	list := &releaseList{Undo: resp.GetUndo()}
	for _, info := range resp.GetReleases() {
		hash := info.GetCommit().GetHash()
		row := releaseRow{
			ReleaseInfo: info, Applied: time.Unix(info.GetAt(), 0), ShortHash: hash[:min(len(hash), 8)],
			Tone: outcomeTones[release.Outcome(info.GetOutcome())],
		}
		if info.GetDataUntil() > 0 {
			row.DataKept = time.Unix(info.GetDataUntil(), 0).UTC()
		}
		for _, image := range info.GetImages() {
			if image.GetService() == workload.GetLabels()[release.LabelService] {
				row.Digests = append(row.Digests, image.GetReference()+" "+kind.ShortDigest(image.GetDigest()))
			}
		}
		list.Releases = append(list.Releases, row)
	}
	return list
}
