package rollouts

import (
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// describeUpdates adds a project's trial and its available updates to the list of its releases.
func (r *handler) describeUpdates(out *skeinv1.ListReleasesResponse, h *release.History) error {
	u, err := updatestatus.Read(r.Cfg.Consensus.Store(), h.Namespace)
	if err != nil {
		return err
	}

	if h.Trial.Active() {
		out.Trial = updatestatus.Running(h, r.Cfg.Now())
	} else if last := updatestatus.Last(h, u); last != nil {
		out.Trial = last.Dated()
	}

	for i := range u.Tags {
		tag := &u.Tags[i]
		if tag.Available == nil {
			continue
		}

		info := &skeinv1.UpdateInfo{Reference: tag.Reference, Digest: tag.Available.Digest, Services: tag.Services, Summary: updatestatus.Available(h.Namespace, tag)}
		if at := updatestatus.InstallAt(tag.Available); !at.IsZero() {
			info.InstallAt = at.Unix()
		}
		out.Updates = append(out.Updates, info)
	}
	return nil
}
