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
