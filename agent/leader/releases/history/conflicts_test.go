package history_test

import (
	"log/slog"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/inplace"
)

func TestReleaseYieldsToAMoveThatBeginsBeforeItsCommit(t *testing.T) {
	w := leadertest.New(t, "n1")
	w.Put(&release.History{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: release.ProjectHistory, UID: "history"}})
	placed := &placement.ProjectPlacement{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: inplace.Name, UID: "placement"}}
	w.Put(placed)

	term := controller.NewTerm(w.TermConfig(), slog.New(slog.DiscardHandler))
	defer term.Close()
	live := observe.New(term, nil)
	catalog := history.New(term, live)
	conflicts := history.NewConflicts(term, live)

	var obstacle history.Obstacle
	err := catalog.Update(t.Context(), object.ProjectHistoryKey("shop"), func(h *history.Copy) (err error) {
		obstacle, err = conflicts.AcquireToWrite(h, "apply", "ann")
		if obstacle.Exists() || err != nil {
			return err
		}

		placed.Status.Move = &inplace.Move{ID: "move", Phase: inplace.Copying, Volumes: []inplace.Volume{{Path: "/srv/shop/data"}}}
		w.Put(placed)

		h.Add(release.Release{ID: "apply", Outcome: release.InProgress})
		return catalog.Commit(t.Context(), h)
	})
	if err != nil || !obstacle.Exists() {
		t.Errorf("the release has the obstacle %q and the error %v, want it to wait for the move", obstacle.What, err)
	}
}
