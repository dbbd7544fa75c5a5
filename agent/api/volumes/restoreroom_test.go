package volumes_test

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const fullNode = "node n1 is full"

func TestRestoreWithoutRoomReplacesNothing(t *testing.T) {
	for name, tt := range map[string]struct {
		before, after string
		written       int
	}{
		"no room for the image":           {before: fullNode, written: 1},
		"no room for the files beside it": {after: fullNode, written: 2},
	} {
		t.Run(name, func(t *testing.T) {
			w := newRestoreWorld(t)
			w.class = storage.ClassMirrored
			start := &skeinv1.RestoreVolumeStart{Claim: "data", Replace: true}
			if _, err := w.restoreFile(start, tables); err != nil {
				t.Fatal(err)
			}

			w.noRoomBefore = tt.before
			w.noRoomAfter = tt.after
			_, err := w.restoreFile(start, "other tables")
			if err == nil || !strings.Contains(err.Error(), fullNode) {
				t.Errorf("the restore returned %v, want a refusal", err)
			}
			if got := w.claims()["data"]; got != tables || len(w.content) != tt.written {
				t.Errorf("the claim has %q, and %d volumes were written; want the old data and %d", got, len(w.content), tt.written)
			}
		})
	}
}

func TestRestoreWithoutRoomKeepsFilesOfNewClaim(t *testing.T) {
	w := newRestoreWorld(t)
	w.class = storage.ClassMirrored
	w.noRoomAfter = fullNode

	out, err := w.restoreFile(&skeinv1.RestoreVolumeStart{Claim: "data"}, tables)
	if err != nil || !hasNotice(out.GetFilled().GetNotices(), "its Pods cannot start: "+fullNode) {
		t.Fatalf("the restore returned %v, %v; want a warning", out, err)
	}
	recorded, err := object.VolumeStateOf(w.Consensus.Store(), w.volume(out.GetVolume()))
	if err != nil || recorded.Move.Problem != fullNode {
		t.Errorf("the volume's state is %+v, %v; want a conversion that waits for room", recorded, err)
	}
}
