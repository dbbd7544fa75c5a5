package restore_test

import (
	"context"
	"testing"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/restore"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// placeImage requests a node for a mirrored claim of 30 GiB.
func placeImage(w *leadertest.World, claim, node string) restore.Placement {
	w.T.Helper()
	req := request(claim, 30*gib)
	req.Images = req.Claims
	req.Node = node

	placement, err := w.Leader().PlaceRestore(w.Ctx, req)
	if err != nil {
		w.T.Fatal(err)
	}
	return placement
}

func TestMirroredRestoreNeedsRoom(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		putClaim(w, "data", "n1")
		setFree(w, "n1", 60)
		setFree(w, "n2", 60)
		setFree(w, "n3", 80)

		first := placeImage(w, "data", "")
		if first.Node != "n3" || first.NoRoom != "" {
			t.Errorf("the claim goes to %s with the problem %q, want n3, the only node with room", first.Node, first.NoRoom)
		}

		second := placeImage(w, "other", "n3")
		if second.NoRoom == "" {
			t.Error("a concurrent restore got the same room")
		}
		first.Release()
		second.Release()

		if again := placeImage(w, "other", "n3"); again.NoRoom != "" {
			t.Errorf("a failed restore has kept its room: %s", again.NoRoom)
		}
	})
}

// filledDisks reports 60 GiB of free space for every node.
type filledDisks struct{}

func (filledDisks) VolumeUsage(context.Context, string, map[string]int64) (*skeinv1.VolumeUsageResponse, error) {
	return &skeinv1.VolumeUsageResponse{DiskBytes: 400 * gib, FreeBytes: 60 * gib}, nil
}

func TestRestoredFilesCountBeforeTheNextReport(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) { cfg.VolumeUsage = filledDisks{} })
		w.StartLeader()
		w.Settle()
		setFree(w, "n1", 80)

		placement := placeImage(w, "data", "n1")
		if placement.NoRoom != "" {
			t.Fatalf("before the files are written: %s", placement.NoRoom)
		}
		for _, tt := range []struct {
			size int64
			fits bool
		}{{20 * gib, true}, {30 * gib, false}} {
			noRoom, err := placement.Reserve(w.Ctx, map[string]int64{"data": tt.size})
			if err != nil || (noRoom == "") != tt.fits {
				t.Errorf("Reserve(%d) = %q, %v; want room for only 20 GiB", tt.size, noRoom, err)
			}
		}
	})
}
