package leader_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/pathmoves"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// pathHost is the node of a move. It fails to settle a path until it is up.
type pathHost struct {
	pathmoves.API
	up atomic.Bool
}

func (h *pathHost) Settle(context.Context, pathmoves.Step) ([]string, error) {
	if !h.up.Load() {
		return nil, errors.New("the node is down")
	}
	return nil, nil
}

func (*pathHost) DeleteObject(context.Context, state.Key) error { return nil }

func (*pathHost) ErrorText(_ context.Context, err error) string { return err.Error() }

// The tests of agent/api/pathmoves cover the phases of a move.
func TestLeaderResumesPathMove(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		project := &placement.ProjectPlacement{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: inplace.Name, UID: "placement"}}
		project.Spec.Node = "n1"
		project.Status.Move = &inplace.Move{ID: "a", Phase: inplace.Canceling, Volumes: []inplace.Volume{{Path: "/srv/data", Claim: "data"}}}
		host := &pathHost{}

		w.StopLeader()
		w.Put(project)
		w.Configure(func(cfg *leader.Config) { cfg.PathMoves = func() pathmoves.API { return host } })
		w.StartLeader()
		w.Sleep(time.Second)
		if got, _ := w.Leader().PathMoveActivity("default"); got.Summary != "waiting: the node is down" {
			t.Errorf("got the activity %q, want the move to wait for its node", got.Summary)
		}

		host.up.Store(true)
		w.Sleep(5 * time.Second)
		stored := leadertest.Decode[placement.ProjectPlacement](w, leadertest.MustGet(w, object.KeyOf(project)))
		if got := stored.Status.Move.Phase; got != inplace.Ended {
			t.Errorf("got the phase %s, want %s", got, inplace.Ended)
		}
	})
}
