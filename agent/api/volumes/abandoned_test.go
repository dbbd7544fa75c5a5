package volumes_test

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestOnlyAbandonedImagesAreDiscarded(t *testing.T) {
	w := newRestoreWorld(t)
	w.Put(&cluster.ProjectCopy{ObjectMeta: metav1.ObjectMeta{Name: "pr", UID: "pr"}, Pending: []cluster.PendingVolume{{ID: "pvc-preview"}}})

	// The node reports its images during a restore, and after it.
	staged := []string{"pvc-abandoned", "pvc-preview", "../invalid"}
	w.filled = func(volume string) {
		staged = append(staged, volume)
		w.server.DiscardAbandoned(t.Context(), "n1", staged)
	}
	if _, err := w.restoreFile(&skeinv1.RestoreVolumeStart{Claim: "data", Group: true}, tables); err != nil {
		t.Fatal(err)
	}
	w.server.DiscardAbandoned(t.Context(), "n1", staged)

	var discarded []string
	for _, row := range w.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		v := w.volume(row.Key.Name)
		if _, released := storage.KeptUntil(v); released {
			discarded = append(discarded, v.Name+" on "+storage.VolumeNode(v))
		}
	}
	if got, want := strings.Join(discarded, ", "), "pvc-abandoned on n1"; got != want {
		t.Errorf("discarded %q, want %q", got, want)
	}
}

func TestRestoreDoesNotBindWhatAnotherLeaderDiscarded(t *testing.T) {
	w := newRestoreWorld(t)
	interim := volumes.New(w.Backend)
	w.filled = func(volume string) { interim.DiscardAbandoned(t.Context(), "n1", []string{volume}) }

	_, err := w.restoreFile(&skeinv1.RestoreVolumeStart{Claim: "data", Group: true}, tables)
	if err == nil || !strings.Contains(err.Error(), "change of leader") || len(w.claims()) > 0 {
		t.Errorf("got %v and the claims %v, want a refusal and no claims", err, w.claims())
	}
}
