package dataplane

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestAckRetriesBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent atomic.Int32
		a := newAcks(nil, func(context.Context, uint64) error {
			sent.Add(1)
			return errors.New("not the leader")
		}, slog.New(slog.DiscardHandler))
		leaderChanged := make(chan struct{})
		go func() { _ = a.run(t.Context(), func() <-chan struct{} { return leaderChanged }) }()
		a.reached(1)
		time.Sleep(time.Minute)
		if got := sent.Swap(0); got < 30 || got > 40 {
			t.Errorf("got %d attempts in a minute, want about one every %v", got, maxAckBackoff)
		}
		leaderChanged <- struct{}{}
		time.Sleep(2 * minAckBackoff)
		if got := sent.Load(); got != 2 {
			t.Errorf("got %d attempts after a change of leader, want 2", got)
		}
	})
}

func TestNoAckUntilRouterConfirms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var confirms atomic.Bool
		syncRouter := func(context.Context) error {
			if !confirms.Load() {
				return errors.New("no response")
			}
			return nil
		}
		var acked atomic.Uint64
		send := func(_ context.Context, index uint64) error {
			acked.Store(index)
			return nil
		}
		a := newAcks(syncRouter, send, slog.New(slog.DiscardHandler))
		go func() { _ = a.run(t.Context(), func() <-chan struct{} { return nil }) }()

		a.reached(7)
		time.Sleep(time.Minute)
		if got := acked.Load(); got != 0 {
			t.Errorf("acknowledged index %d before the router confirmed it", got)
		}

		confirms.Store(true)
		time.Sleep(2 * maxAckBackoff)
		if got := acked.Load(); got != 7 {
			t.Errorf("acknowledged index %d, want 7", got)
		}
	})
}
