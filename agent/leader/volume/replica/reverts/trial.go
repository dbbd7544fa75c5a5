package reverts

import (
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// roomForTrial is the room that a trial needs to begin. It is aborted at MinRoom.
const roomForTrial = 2 * model.MinRoom

// CheckReadyForTrial returns an error unless a volume could have a snapshot and return to it now.
func (rv *Reverter) CheckReadyForTrial(v *model.Volume) error {
	if v.Claim.Annotations[backup.AnnotationRestoring] != "" {
		return refuse.Errorf("", "%s is being restored from a backup", v.ClaimName())
	}
	if v.Ownership.New && !v.Used {
		return nil // it has no data
	}
	if err := rv.View.CheckSupportsSnapshots(v); err != nil {
		return err
	}
	if err := rv.checkRevertible(v); err != nil {
		return err
	}

	for _, member := range v.State.Mirror.Members {
		if !member.InSync || !rv.View.IsReady(member.Node) {
			return refuse.Errorf("", "the mirror of %s on node %s is not in sync", v.ClaimName(), member.Node)
		}
		if rv.View.IsShortOfRoom(v, member.Node, roomForTrial) {
			return refuse.Errorf("", "node %s has too little disk space for a snapshot of %s", member.Node, v.ClaimName())
		}
	}
	return nil
}
