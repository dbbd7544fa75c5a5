package backend_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/release"
)

func TestDataWorkAndTrialsNeverOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &apitest.World{T: t, Consensus: apitest.NewConsensus()}
		s := backend.New(backend.Config{Consensus: w.Consensus, Logger: slog.New(slog.DiscardHandler)})
		data := []string{"data"}
		work := backend.DataWork{Name: "a backup", Namespace: "shop", Claims: data}
		mustBegin := func(ctx context.Context, work backend.DataWork) (context.Context, func(error) error) {
			t.Helper()
			ctx, end, err := s.BeginDataWork(ctx, work)
			if err != nil {
				t.Fatal(err)
			}
			return ctx, end
		}

		w.PutTrial("shop", &release.Trial{Phase: release.TrialPreparing, Claims: data})
		mustBegin(t.Context(), backend.DataWork{Name: "another claim", Namespace: "shop", Claims: []string{"new"}})
		mustBegin(t.Context(), backend.DataWork{Name: "another project", Namespace: "blog"})
		if _, _, err := s.BeginDataWork(t.Context(), work); !strings.Contains(fmt.Sprint(err), "trial") {
			t.Fatalf("got %v during a long trial, want a refusal", err)
		}

		time.AfterFunc(time.Second, func() {
			if got := s.DataWorkOn("shop", data); got != "" {
				t.Errorf("the trial waits for %s", got)
			}
			w.PutTrial("shop", nil)
		})
		ctx, end := mustBegin(t.Context(), work)

		w.PutTrial("shop", &release.Trial{Phase: release.TrialPreparing, Claims: data})
		mustBegin(ctx, work) // a part of it
		synctest.Wait()
		if got := s.DataWorkOn("shop", data); got != work.Name || ctx.Err() != nil {
			t.Errorf("the next trial waits for %q, and the work has the error %v", got, ctx.Err())
		}

		w.PutTrial("shop", &release.Trial{Phase: release.TrialHolding, Claims: data}) // by another leader
		synctest.Wait()
		if err := end(ctx.Err()); !strings.Contains(fmt.Sprint(err), "trial") || s.DataWorkOn("shop", data) != "" {
			t.Errorf("the work ended with %v, want an interruption by the trial", err)
		}
	})
}
