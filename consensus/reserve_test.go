package consensus

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/consensus/state"
)

func TestReservationDelaysOtherWriters(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, c *cluster) {
		n := c.start("n1", newDisk(), withBootstrap)
		c.leader()
		ctx, release := n.Reserve(t.Context(), []state.Key{pod("a")})
		start := time.Now()
		late := make(chan error)
		go func() {
			_, err := n.Commit(t.Context(), put("a", "late", 0))
			late <- err
		}()
		c.commit(n, put("b", "unrelated", 0))
		time.Sleep(maxReservation / 4)
		if _, err := n.Commit(ctx, put("a", "urgent", 0)); err != nil {
			t.Errorf("the holder's commit failed: %v", err)
		}
		release()
		mustConflict(t, <-late)
		if waited := time.Since(start); waited >= maxReservation {
			t.Errorf("the commits took %s, want less than %s", waited, maxReservation)
		}

		_, release = n.Reserve(t.Context(), []state.Key{pod("c")})
		defer release()
		start = time.Now()
		c.commit(n, put("c", "after the expiry", 0))
		if waited := time.Since(start); waited < maxReservation {
			t.Errorf("a write to a reserved key took %s, want %s", waited, maxReservation)
		}
	})
}
