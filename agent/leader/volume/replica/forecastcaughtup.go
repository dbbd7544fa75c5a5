package replica

import (
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
)

// mirrorStartup is how long the mirrors of a new volume may be unreachable because their nodes are
// still starting them.
const mirrorStartup = time.Minute

// SupposeCaughtUp changes the forecast to the time when the controller has placed its replicas and
// mirrors, and those without a problem are up to date. It omits volumes that are about to become
// mirrored. No Pod has started with those.
func (f *Forecast) SupposeCaughtUp() error {
	p := f.pass
	for _, v := range p.volumes {
		if err := p.chooseReplicas(v); err != nil {
			return err
		}
	}

	for _, v := range p.volumes {
		for i, replica := range v.replicas {
			if p.catchesUp(v, replica) {
				v.replicas[i].At = p.now
			}
		}
	}

	for owner, volumes := range f.byOwner {
		f.byOwner[owner] = slices.DeleteFunc(volumes, (*volume).becomesMirrored)
	}
	return nil
}

// catchesUp reports whether a replica can be expected to get up to date without a user's help.
func (p *pass) catchesUp(v *volume, replica storage.VolumeReplica) bool {
	if !p.isReady(replica.Node) {
		return false
	}
	if !v.ownership.Mirrored {
		return replica.Problem == ""
	}
	if !p.ctrl.confirmed(v) {
		return false
	}

	report, _ := p.reports.member(v, v.state.Mirror.On(replica.Node))
	if report.Failed || report.Full || report.ResyncPaused {
		return false
	}
	return replica.Problem == "" || p.now.Sub(v.pv.CreationTimestamp.Time) < mirrorStartup
}

// becomesMirrored reports whether a volume is new and waits for its mirror record, or has restored
// files that are being copied into a mirrored volume.
func (v *volume) becomesMirrored() bool {
	if v.ownership.Mirrored {
		return v.ownership.New && v.state.Mirror == nil
	}
	return v.state.AwaitsMirror && (v.move == nil || v.move.Problem == "")
}
