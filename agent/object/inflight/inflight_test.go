package inflight

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/object/inputsize"
)

// large needs the turn.
const large = decodePool

func TestTurnGoesRoundTheTenants(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var b Budget
		var wg sync.WaitGroup
		order := make(chan string, 6)
		start := time.Now()
		for _, tenant := range []string{"a", "a", "a", "a", "b", "c"} {
			wg.Go(func() {
				c := b.Open(tenant, true)
				defer c.Close()
				if err := c.Reserve(t.Context(), large); err != nil {
					t.Error(err)
				}
				order <- tenant
				time.Sleep(time.Second)
			})
			synctest.Wait()
		}
		wg.Wait()
		if diff := cmp.Diff("abcaaa", <-order+<-order+<-order+<-order+<-order+<-order); diff != "" || time.Since(start) != 6*time.Second {
			t.Errorf("the requests took %v, want 6s; order (-want +got):\n%s", time.Since(start), diff)
		}
	})
}

func TestGrowingRequestsFinishWithinTheBudget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const requests, steps, step = 100, 8, 1 << 20
		var b Budget
		var wg sync.WaitGroup
		var mu sync.Mutex
		used := 0
		peak := 0
		add := func(n int) {
			mu.Lock()
			defer mu.Unlock()
			used += n
			peak = max(peak, used)
		}
		for i := range requests {
			wg.Go(func() {
				c := b.Open(string(rune('a'+i%5)), true)
				defer c.Close()
				for range steps {
					if err := c.Reserve(t.Context(), step); err != nil {
						t.Error(err)
					}
					add(step)
					time.Sleep(time.Millisecond)
				}
				add(-steps * step)
			})
		}
		wg.Wait()
		if limit := decodePool + steps*step + requests*freeDecode; peak > limit {
			t.Errorf("%d bytes were in use at once, want at most %d", peak, limit)
		}
		if b.total != (usage{}) || len(b.tenants) > 0 || b.turn != nil {
			t.Errorf("the budget still has %+v for %d tenants", b.total, len(b.tenants))
		}
	})
}

func TestStalledResponseDelaysOnlyItsTenant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var b Budget
		wait := func(c *Claim, bytes int) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return c.Wait(ctx, bytes)
		}
		stalled, same, other := b.Open("a", true), b.Open("a", true), b.Open("b", true)
		if err := errors.Join(wait(stalled, large), wait(b.Open("a", true), 1<<20), wait(b.Open("b", true), 1<<20)); err != nil {
			t.Fatalf("small requests wait for the turn: %v", err)
		}
		stalled.Respond()
		if wait(same, large) == nil {
			t.Error("the tenant got another turn before its client had read the response")
		}
		if err := wait(other, large); err != nil {
			t.Errorf("another tenant got no turn: %v", err)
		}
		other.Close()
		stalled.Close()
		if err := wait(same, large); err != nil {
			t.Errorf("the tenant got no turn after the response: %v", err)
		}
	})
}

func TestReservationsAddUpToTheLimit(t *testing.T) {
	t.Parallel()
	for _, limited := range []bool{true, false} {
		c := new(Budget).Open("a", limited)
		if err := errors.Join(c.Wait(t.Context(), inputsize.MaxMemory), c.Reserve(t.Context(), inputsize.MaxMemory)); err != nil {
			t.Fatal(err)
		}
		if err := c.Reserve(t.Context(), 1); errors.As(err, new(*inputsize.Error)) != limited {
			t.Errorf("limited = %t: Reserve() above the limit = %v", limited, err)
		}
	}
}

func TestBuffersLeaveRoomForOthers(t *testing.T) {
	t.Parallel()
	var b Budget
	fill := func(tenant string) (mib int) {
		for b.Open(tenant, true).Buffer(1<<20+freeBuffer) == nil {
			mib++
		}
		return mib
	}
	if diff := cmp.Diff([]int{48, 16, 5, 0}, []int{fill("a"), fill("b"), fill("c"), fill("a")}); diff != "" {
		t.Errorf("MiB for each tenant (-want +got):\n%s", diff)
	}
	if err := b.Open("a", true).Buffer(freeBuffer); err != nil {
		t.Errorf("a small body was refused: %v", err)
	}
}

func TestReadAll(t *testing.T) {
	t.Parallel()
	const limit = 4096
	for _, size := range []int{0, 511, 512, limit, limit + 1} {
		for _, length := range []int64{int64(size), -1} {
			body := strings.Repeat("x", size)
			got, err := new(Budget).Open("a", true).ReadAll(iotest.HalfReader(strings.NewReader(body)), length, limit)
			if size > limit && !errors.As(err, new(*inputsize.Error)) || size <= limit && (err != nil || string(got) != body) {
				t.Errorf("ReadAll() of %d bytes with length %d = %d bytes, %v", size, length, len(got), err)
			}
		}
	}
}
