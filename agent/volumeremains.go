package agent

import (
	"context"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// RemoveAside removes what an earlier owner of a volume has left on this machine, and has the leader know.
func (v volumeCopies) RemoveAside(ctx context.Context, id, name string) error {
	volumes := v.agent.copyStore()
	if volumes == nil {
		return errNoCopies
	}
	if err := volumes.Replicas().RemoveAside(id, name); err != nil {
		return err
	}
	own, err := volumes.Owned()
	if err != nil {
		return err
	}
	left, err := placedVolumes{volumes}.Asides(time.Time{})
	if err != nil {
		return err
	}
	_, err = v.agent.tellPlaces(ctx, &skeinv1.PlaceVolumesRequest{Volumes: own, Asides: left})
	return err
}
