package clusterbackup

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
)

func flipBit(b []byte) []byte {
	b[len(b)/2] ^= 1
	return b
}

func TestCheckPacksFindsDamageInSteps(t *testing.T) {
	t.Parallel()
	c := newSmallChain(t)
	keep := Retention{Keep: oneDay}
	c.backUpByHand()
	c.runSchedule(c.store, keep)
	c.runSchedule(c.store, keep)
	latest, _ := c.runSchedule(c.store, keep)
	pack := c.packsOf(latest)[0]
	intact := c.mem.files[pack]
	c.mem.edit(pack, flipBit)

	c.mem.requests = 0
	var step PackCheck
	steps := 0
	for ; !step.Done && steps < 10; steps++ {
		var err error
		if step, err = CheckPacks(t.Context(), c.store, latest.owner(), Share{Percent: 100}, step.Cursor, 0); err != nil {
			t.Fatal(err)
		}
	}
	if step != (PackCheck{Done: true, Damaged: 1}) || steps != 3 || c.mem.requests != 3 {
		t.Errorf("got %+v after %d steps and %d requests for packs, want one of each for the schedule's 3 packs", step, steps, c.mem.requests)
	}

	next := c.backUp()
	pruned, err := Prune(t.Context(), c.store, next.ID, keep)
	if err := errors.Join(err, c.restore(next)); err != nil || c.sent == 0 || pruned.Damaged != 1 {
		t.Errorf("the next backup stored %d bytes, and Prune returned %+v: %v", c.sent, pruned, err)
	}

	repaired := c.fork()
	repaired.mem.files[pack] = intact
	if step, err := CheckPacks(t.Context(), repaired.store, latest.owner(), Share{Percent: 100}, "", time.Hour); err != nil || step != (PackCheck{Done: true}) {
		t.Errorf("after a repair: %+v, %v", step, err)
	}
	if _, pruned := c.runSchedule(c.store, Retention{}); pruned.Damaged != 0 || len(c.mem.names(packsDir, damagedSuffix)) > 0 {
		t.Errorf("after the damaged backup has expired: %+v", pruned)
	}
}

func TestPruneReportsMissingPack(t *testing.T) {
	t.Parallel()
	c := newSmallChain(t)
	first, _ := c.runSchedule(c.store, Retention{})
	delete(c.mem.files, c.packsOf(first)[0])
	if _, pruned := c.runSchedule(c.store, Retention{Keep: oneDay}); pruned.Damaged != 1 {
		t.Errorf("Prune() = %+v, want one damaged backup", pruned)
	}
}

func TestCheckPacksReportsFailingStore(t *testing.T) {
	t.Parallel()
	base := newSmallChain(t)
	first, _ := base.runSchedule(base.store, Retention{})
	second, _ := base.runSchedule(base.store, Retention{Keep: oneDay})
	last := slices.Max(slices.Concat(base.packsOf(first), base.packsOf(second)))
	base.mem.edit(last, flipBit)

	for _, failing := range []string{"open", "put"} {
		c := base.fork()
		store := hookedStore{c.mem, func(op, name string, run func() error) error {
			if op == failing && strings.HasPrefix(name, strings.TrimSuffix(last, packSuffix)) {
				return errFault
			}
			return run()
		}}
		step, err := CheckPacks(t.Context(), store, first.owner(), Share{Percent: 100}, "", time.Hour)
		if err == nil || step.Done || step.Cursor != last || len(c.mem.names(packsDir, damagedSuffix)) > 0 {
			t.Errorf("%s fails: got %+v, %v, want an error and the cursor %s", failing, step, err, last)
		}
	}
}

func TestRemovalDuringCheckIsNotDamage(t *testing.T) {
	t.Parallel()
	base := newSmallChain(t)
	first, _ := base.runSchedule(base.store, Retention{})
	base.runSchedule(base.store, Retention{Keep: oneDay})
	for at, paused := 0, true; paused; at++ {
		c := base.fork()
		var step PackCheck
		var err error
		var finish func()
		paused, finish = pause(c.mem, at, func(s Store) {
			step, err = CheckPacks(t.Context(), s, first.owner(), Share{Percent: 100}, "", time.Hour)
		})
		errRemove := c.remove(c.store, first.ID)
		finish()
		if err := errors.Join(err, errRemove); err != nil || step != (PackCheck{Done: true}) {
			t.Errorf("paused at %d: got %+v, %v", at, step, err)
		}
	}
}

func TestConsecutiveSharesReadEachPackOnce(t *testing.T) {
	t.Parallel()
	c := newSmallChain(t)
	var latest *Record
	for range 5 {
		latest, _ = c.runSchedule(c.store, Retention{Keep: oneDay})
	}
	read := func(share Share) int {
		c.mem.requests = 0
		if _, err := CheckPacks(t.Context(), c.store, latest.owner(), share, "", time.Hour); err != nil {
			t.Fatal(err)
		}
		return c.mem.requests
	}

	got := 0
	for _, offset := range []int{90, 15, 40, 65} {
		got += read(Share{Offset: offset, Percent: 25})
	}
	if all := read(Share{Percent: 100}); got != all || all < 5 {
		t.Errorf("four quarters read %d packs, and a full check %d", got, all)
	}
}
