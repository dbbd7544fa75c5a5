package clusterbackup

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

type distantStore struct{ hookedStore }

func (distantStore) Parallelism() int { return 4 }

func TestParallelUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newChain(t, 12*frameData)
		var (
			mu                     sync.Mutex
			started, running, most int
			failing                int // the number of the upload that fails
		)
		// Later uploads overtake earlier ones.
		c.store = distantStore{hookedStore{c.mem, func(op, name string, run func() error) error {
			if op != "put" || !strings.HasSuffix(name, packSuffix) {
				return run()
			}
			mu.Lock()
			started++
			running++
			most = max(most, running)
			number := started
			mu.Unlock()

			time.Sleep(time.Second / time.Duration(number))
			mu.Lock()
			defer mu.Unlock()
			running--
			if number == failing {
				return ErrFull
			}
			return run()
		}}}

		c.backUp()
		if most != 4 {
			t.Errorf("up to %d packs were uploaded at once, want 4", most)
		}

		failing = started + 2
		c.random.Read(c.volume)
		if _, err := c.try(c.store); !errors.Is(err, ErrFull) || running > 0 {
			t.Errorf("a backup whose second upload fails returned %v, with %d running uploads", err, running)
		}
		if ids := c.restoreAll(); len(ids) != 1 {
			t.Errorf("the backups %q are intact, want the first one", ids)
		}
	})
}

func TestRestoreOpensPacksTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			windows   = 8
			roundTrip = time.Second
		)
		c := newChain(t, windows*4*frameData)
		r := c.backUp()
		c.store = distantStore{hookedStore{c.mem, func(_, name string, run func() error) error {
			if strings.HasPrefix(name, packsDir) {
				time.Sleep(roundTrip)
			}
			return run()
		}}}

		start := time.Now()
		if err := c.restore(r); err != nil {
			t.Fatal(err)
		}
		// A window takes one request to each pack, and opening a pack takes several more.
		if got := int(time.Since(start) / roundTrip); got > 2*windows {
			t.Errorf("%d windows took %d round trips, want at most two for each", windows, got)
		}
	})
}
