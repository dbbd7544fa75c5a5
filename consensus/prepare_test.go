package consensus

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func openAlone(t *testing.T) *Node {
	t.Helper()
	log := raft.NewInmemStore()
	_, transport := raft.NewInmemTransport("n1")
	n, err := Open(Config{
		Name: "n1", Log: log, Stable: log, Snapshots: raft.NewInmemSnapshotStore(), Transport: transport, Bootstrap: true,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func TestPreparationIsTheOnlyWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		n := openAlone(t)

		attempts := 0
		n.Prepare(func(ctx context.Context, commit func(*logv1.Txn) error) error {
			attempts++
			if attempts == 1 {
				return ErrUncertain
			}
			if _, err := n.Commit(ctx, put("other", "1", 0)); !errors.Is(err, ErrNotLeader) {
				t.Errorf("Commit during the preparation = %v, want ErrNotLeader", err)
			}
			time.Sleep(time.Second)
			return commit(put("a", "prepared", 0))
		})
		seen := "no duty"
		n.Lead(func(context.Context, uint64) error {
			seen = body(n.Store(), "a")
			cancel()
			return nil
		})

		if err := n.Run(ctx); err != nil || seen != "prepared" {
			t.Errorf("Run = %v, and the duty saw %q; want the result of the preparation", err, seen)
		}
	})
}

func TestFailedPreparationStopsTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		n := openAlone(t)

		damaged := errors.New("damaged")
		n.Prepare(func(context.Context, func(*logv1.Txn) error) error { return damaged })
		n.Lead(func(context.Context, uint64) error {
			t.Error("a duty has started")
			return nil
		})

		if err := n.Run(ctx); !errors.Is(err, damaged) {
			t.Errorf("Run = %v, want the preparation's error", err)
		}
	})
}
