package forecast

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object/storage"
)

// mirrorStartup is how long the mirrors of a new volume may be unreachable because their nodes are
// still starting them.
const mirrorStartup = time.Minute

// SupposeCaughtUp changes the forecast to the time when the controller has placed its replicas and
// mirrors, and those without a problem are up to date. It omits volumes that are about to become
// mirrored. No Pod has started with those.
func (f *Forecast) SupposeCaughtUp() error {
	for _, v := range f.View.Volumes {
		if err := f.Placement.Choose(v); err != nil {
			return err
		}
	}

	for _, v := range f.View.Volumes {
		for i, replica := range v.Replicas {
			if f.catchesUp(v, replica) {
				v.Replicas[i].At = f.View.Now
			}
		}
	}

	for owner, volumes := range f.byOwner {
		f.byOwner[owner] = slices.DeleteFunc(volumes, (*model.Volume).BecomesMirrored)
	}
	return nil
}

// catchesUp reports whether a replica can be expected to get up to date without a user's help.
func (f *Forecast) catchesUp(v *model.Volume, replica storage.VolumeReplica) bool {
	if !f.View.IsReady(replica.Node) {
		return false
	}
	if !v.Ownership.Mirrored {
		return replica.Problem == ""
	}
	if !f.View.Confirmed(v) {
		return false
	}

	report, _ := f.View.Reports.Member(v, v.State.Mirror.On(replica.Node))
	if report.Failed || report.Full || report.ResyncPaused {
		return false
	}
	return replica.Problem == "" || f.View.Now.Sub(v.PV.CreationTimestamp.Time) < mirrorStartup
}
