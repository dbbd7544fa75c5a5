package volumes

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/store/volumeops"
)

// A restored directory needs no check here, because its node stops writing at its headroom. A
// mirrored volume is allocated later, when the Pods have stopped.

// reserveImages reserves the space of the mirrored volumes among those that were filled. If there
// is no room, it fails only a restore that would replace data. Otherwise the files are still worth
// having, and it records the problem in restore.
func (s *Server) reserveImages(ctx context.Context, restore *volumeops.Restore, placement backend.RestorePlacement) error {
	needs, err := s.Store.Volumes().RestoreNeeds(*restore)
	if err != nil || len(needs.Images) == 0 {
		return err
	}

	restore.NoRoom, err = placement.Reserve(ctx, needs.Images)
	if !needs.Required {
		restore.NoRoom = "" // an automatic volume can stay a directory
	}
	if err == nil && restore.NoRoom != "" && needs.Replaces {
		return noRoomError(restore.NoRoom)
	}
	return err
}

func noRoomError(problem string) error {
	hint := `free up disk space, choose another node with --node, or first stop the claim's Pods and delete it with "skein volume rm CLAIM", ` +
		"which releases the space that it has reserved; back it up before that, because a full disk does not keep the data of deleted claims"
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, "%s; nothing was changed", problem)
}

// noRoomNotice explains why the restored files of a mirrored claim remain a directory.
func noRoomNotice(restore volumeops.Restore, claim string) string {
	return "the files of claim " + claim + " are restored, but its Pods cannot start: " + restore.NoRoom +
		`; free up disk space, or run "skein volume mirror ` + claim + " --off -n " + restore.Namespace + `" to use them as a directory`
}
