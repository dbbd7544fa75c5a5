package clusterbackup

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

// checkNoGarbage waits out the interrupted backups, and checks that a backup and a prune then leave
// only the files of that backup, and one catalog.
func (c *chain) checkNoGarbage() {
	c.t.Helper()
	c.mem.now = c.mem.now.Add(abandonedAfter)
	r := c.backUp()
	for range 1 + len(c.list())/catchUp {
		if _, err := Prune(c.t.Context(), c.store, r.ID, Retention{}); err != nil {
			c.t.Fatalf("Prune: %v", err)
		}
	}
	if want := len(r.Files) + 1 + 2*r.Packs.Count + 1 + 1; len(c.mem.files) != want || len(c.restoreAll()) != 1 {
		c.t.Fatalf("want the %d files of %s, have %v", want, r.ID, slices.Sorted(maps.Keys(c.mem.files)))
	}
}

// twoBackups returns a chain whose first backup has packs of its own, and shares others.
func twoBackups(t *testing.T) (c *chain, first, second *Record) {
	t.Parallel()
	c = newChain(t, 2*frameData)
	first = c.backUp()
	c.random.Read(c.volume[:frameData])
	return c, first, c.backUp()
}

func TestFaultAtEveryOperation(t *testing.T) {
	base, first, second := twoBackups(t)
	base.scatter(3)
	for name, operation := range map[string]func(*chain, Store) (kept *Record, err error){
		"create": func(c *chain, s Store) (*Record, error) { return c.try(s) },
		"remove": func(c *chain, s Store) (*Record, error) { return second, c.remove(s, first.ID) },
		"prune": func(_ *chain, s Store) (*Record, error) {
			_, err := Prune(t.Context(), s, second.ID, Retention{})
			return second, err
		},
	} {
		for _, kind := range []faultKind{failOnce, loseResponse, losePower} {
			for at, more := 0, true; more; at++ {
				c := base.fork()
				store, reached := faulty(c.mem, kind, at)
				kept, err := operation(c, store)
				ids := c.restoreAll()
				more = reached()
				if !slices.Contains(ids, second.ID) || err == nil && !slices.Contains(ids, kept.ID) || err != nil && !more {
					t.Fatalf("%s with fault %d at operation %d returned %v and left %v", name, kind, at, err, ids)
				}
				c.checkNoGarbage()
			}
		}
	}
}

// pause runs f against a store that stops before operation number at. It returns when the store has
// stopped or f has returned. finish lets f continue, and waits for it.
func pause(store Store, at int, f func(Store)) (paused bool, finish func()) {
	var mu sync.Mutex
	reached := make(chan struct{})
	resume := make(chan struct{})
	done := make(chan struct{})
	go func() {
		defer close(done)
		f(hookedStore{store, func(_, _ string, run func() error) error {
			mu.Lock()
			defer mu.Unlock()
			at--
			if at == -1 {
				close(reached)
				<-resume
			}
			return run()
		}})
	}()
	select {
	case <-reached:
		paused = true
	case <-done:
	}
	return paused, func() {
		close(resume)
		<-done
	}
}

// A backup can reuse packs that are being deleted. Here the removal considers the backup to be
// dead, as it would with a wrong clock. The backup may then fail, but it must not be damaged.
func TestBackupDuringRemoval(t *testing.T) {
	t.Parallel()
	base := newChain(t, testBlock)
	r := base.backUp()
	succeeded := 0
	failed := 0
	for i, removing := 0, true; removing; i++ {
		for j, writing := 0, true; writing; j++ {
			for _, removalEndsFirst := range []bool{true, false} {
				c := base.fork()
				late := c.mem.now.Add(2 * abandonedAfter)
				var err error
				var finishBackup, finishRemoval func()
				writing, finishBackup = pause(c.mem, j, func(s Store) { _, err = c.try(s) })
				removing, finishRemoval = pause(c.mem, i, func(s Store) { Remove(t.Context(), s, []string{r.ID}, late, func(*Listed) {}) })
				if removalEndsFirst {
					finishRemoval()
					finishBackup()
				} else {
					finishBackup()
					finishRemoval()
				}
				if ids := c.restoreAll(); (err == nil) != (len(ids) == 1) {
					t.Fatalf("removal paused at %d, backup at %d: the backup returned %v, and %v remain", i, j, err, ids)
				}

				succeeded++
				if err != nil {
					succeeded--
					failed++
				}
			}
		}
	}
	if succeeded == 0 || failed == 0 {
		t.Errorf("%d backups succeeded and %d failed, want some of each", succeeded, failed)
	}
}

func TestTwoBackupsAtOnce(t *testing.T) {
	t.Parallel()
	for _, earlier := range []int{0, 1} {
		base := newChain(t, frameData)
		for range earlier {
			base.backUp()
		}
		for at, paused := 0, true; paused; at++ {
			c, other := base.fork(), base.fork()
			other.mem = c.mem
			other.store = c.mem
			other.opt.Schedule = ""
			c.scatter(3)
			var err error
			var finish func()
			paused, finish = pause(c.mem, at, func(s Store) { _, err = c.try(s) })
			other.mem = newMemStore() // only its clock is used, so that the paused backup's lease lasts
			_, errPrune := Prune(t.Context(), other.store, other.backUp().ID, Retention{Keep: time.Hour})
			finish()
			maps.Copy(c.saved, other.saved)
			if ids := c.restoreAll(); err != nil || errPrune != nil || len(ids) != earlier+2 {
				t.Fatalf("paused at %d: the backup returned %v and the prune %v; %v remain", at, err, errPrune, ids)
			}
		}
	}
}

func TestUnreadableBackupKeepsItsPacks(t *testing.T) {
	base, first, second := twoBackups(t)
	for _, file := range []string{recordFile, packsFile} {
		c := base.fork()
		c.mem.edit(first.ID+"/"+file, func(b []byte) []byte { return b[:len(b)/2] })
		c.remove(c.store, second.ID)
		c.mem.files[first.ID+"/"+file] = base.mem.files[first.ID+"/"+file]
		if err := c.restore(first); err != nil {
			t.Errorf("after %s was repaired: %v", file, err)
		}
	}
}

func TestChains(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		c := newChain(t, rapid.IntRange(1, frameData/2).Draw(t, "size"))
		c.opt.packSize = 1
		var kept []string // the backups that must exist, oldest first
		store := func(t *rapid.T) Store {
			s, _ := faulty(c.mem, faultKind(rapid.IntRange(0, 2).Draw(t, "fault")), rapid.IntRange(0, 60).Draw(t, "at"))
			return s
		}
		take := func(t *rapid.T) string {
			if len(kept) == 0 {
				t.Skip("no backup")
			}
			i := rapid.IntRange(0, len(kept)-1).Draw(t, "backup")
			id := kept[i]
			kept = slices.Delete(kept, i, i+1)
			return id
		}
		create := func(t *rapid.T) {
			c.scatter(rapid.IntRange(0, 20).Draw(t, "changes"))
			if r, err := c.try(store(t)); err == nil {
				kept = append(kept, r.ID)
			} else if !errors.Is(err, errFault) {
				t.Fatalf("back up: %v", err)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"create": create,
			"revert and create": func(t *rapid.T) {
				if len(kept) > 0 {
					copy(c.volume, c.saved[kept[0]][512:])
				}
				create(t)
			},
			"remove": func(t *rapid.T) { c.remove(store(t), take(t)) },
			"remove by hand": func(t *rapid.T) {
				for _, name := range c.mem.names(take(t), "") {
					delete(c.mem.files, name)
				}
			},
			"prune": func(t *rapid.T) {
				if len(kept) == 0 {
					t.Skip("no backup")
				}
				latest := kept[len(kept)-1]
				written := func(id string) time.Time { return c.mem.files[id+"/"+recordFile].modified }
				keep := time.Duration(rapid.IntRange(0, 4).Draw(t, "hours")) * time.Hour
				kept = slices.DeleteFunc(kept, func(id string) bool { return written(latest).Sub(written(id)) > keep })
				Prune(t.Context(), store(t), latest, Retention{Keep: keep})
			},
			"": func(t *rapid.T) {
				ids := c.restoreAll()
				for _, id := range kept {
					if !slices.Contains(ids, id) {
						t.Fatalf("backup %s is lost", id)
					}
				}
			},
		})
		c.checkNoGarbage()
	})
}
