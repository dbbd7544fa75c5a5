package clusterbackup

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A countingStore counts the requests to a store.
type countingStore struct {
	hookedStore
	mu       sync.Mutex
	requests map[string]int  // by operation
	opened   map[string]bool // the backups of which a file was read
}

func count(store Store) *countingStore {
	s := &countingStore{requests: map[string]int{}, opened: map[string]bool{}}
	s.hookedStore = hookedStore{store, func(op, name string, run func() error) error {
		s.mu.Lock()
		s.requests[op]++
		if dir, _, _ := strings.Cut(name, "/"); op == "open" && IsID(dir) {
			s.opened[dir] = true
		}
		s.mu.Unlock()
		return run()
	}}
	return s
}

// runSchedule creates a backup with new data, and prunes.
func (c *chain) runSchedule(store Store, keep Retention) (*Record, *Pruned) {
	c.t.Helper()
	c.random.Read(c.volume)
	r, err := c.try(store)
	if err != nil {
		c.t.Fatalf("back up: %v", err)
	}
	pruned, err := Prune(c.t.Context(), store, r.ID, keep)
	if err != nil {
		c.t.Fatalf("Prune: %v", err)
	}
	return r, pruned
}

// backUpByHand creates a manual backup with new data.
func (c *chain) backUpByHand() *Record {
	c.t.Helper()
	schedule := c.opt.Schedule
	defer func() { c.opt.Schedule = schedule }()
	c.opt.Schedule = ""
	c.random.Read(c.volume)
	return c.backUp()
}

// unneededPacks returns the packs that no backup lists.
func (c *chain) unneededPacks() []string {
	packs := c.mem.names(packsDir, packSuffix)
	for _, b := range c.list() {
		needed := c.packsOf(b.Record)
		packs = slices.DeleteFunc(packs, func(p string) bool { return slices.Contains(needed, p) })
	}
	return packs
}

// newSmallChain returns a chain whose backups share no packs if their data differs.
func newSmallChain(t *testing.T) *chain {
	c := newChain(t, testBlock/2)
	c.opt.packSize = 1
	return c
}

func TestRequestsDoNotDependOnHistory(t *testing.T) {
	t.Parallel()
	requests := func(retained int) map[string]int {
		c := newSmallChain(t)
		keep := Retention{Min: retained}
		for range retained + 1 {
			c.runSchedule(c.store, keep)
		}

		store := count(c.store)
		_, pruned := c.runSchedule(store, keep)
		if len(pruned.Removed) != 1 || len(c.unneededPacks()) > 0 || len(c.restoreAll()) != retained {
			t.Errorf("with %d backups: removed %v, and left the unneeded packs %v", retained, pruned.Removed, c.unneededPacks())
		}
		return store.requests
	}
	if diff := cmp.Diff(requests(3), requests(40)); diff != "" {
		t.Errorf("requests with 3 (-) and 40 (+) retained backups:\n%s", diff)
	}
}

func TestScheduleReadsExistingBackupsGradually(t *testing.T) {
	t.Parallel()
	const existing = 20
	for name, prepare := range map[string]func(*chain){
		"manual":        func(c *chain) { c.backUpByHand() },
		"release 0.4.0": func(c *chain) { c.backUp() },
		"another namespace": func(c *chain) {
			c.opt.Namespace = "blog"
			c.backUpByHand()
			c.opt.Namespace = ""
		},
	} {
		c := newSmallChain(t)
		for range existing {
			c.random.Read(c.volume)
			prepare(c)
		}

		for run := range existing/catchUp + 1 {
			store := count(c.store)
			c.runSchedule(store, Retention{})
			if len(store.opened) > 1+catchUp+maxBaselineReads {
				t.Errorf("%s: run %d read %d backups", name, run, len(store.opened))
			}
			c.restoreAll()
		}

		want := existing + 1
		if name == "release 0.4.0" {
			want = 1
		}
		if ids := c.restoreAll(); len(ids) != want || len(c.unneededPacks()) > 0 {
			t.Errorf("%s: %d backups remain, want %d; the unneeded packs are %v", name, len(ids), want, c.unneededPacks())
		}
	}
}

func TestScheduleKeepsUpWithOtherBackups(t *testing.T) {
	t.Parallel()
	c := newSmallChain(t)
	c.runSchedule(c.store, Retention{})
	c.opt.Namespace = "blog"
	for range 3 * catchUp {
		c.backUpByHand()
	}

	c.opt.Namespace = ""
	second := c.backUp()
	if _, err := Prune(t.Context(), c.store, second.ID, Retention{}); err != nil || len(c.unneededPacks()) > 0 {
		t.Errorf("Prune() = %v, and left the unneeded packs %v", err, c.unneededPacks())
	}
}

func TestScheduleFindsItsBaselineAmongOtherBackups(t *testing.T) {
	t.Parallel()
	for _, hasCatalog := range []bool{true, false} {
		c := newSmallChain(t)
		first := c.backUp()
		c.opt.Namespace = "blog"
		var other *Record
		for range 2 * maxBaselineReads {
			other = c.backUpByHand()
		}
		if hasCatalog {
			if _, err := Prune(t.Context(), c.store, other.ID, Retention{}); err != nil {
				t.Fatal(err)
			}
		}

		c.opt.Namespace = ""
		copy(c.volume, c.saved[first.ID][512:])
		c.backUp()
		if c.sent > 0 {
			t.Errorf("with a catalog: %v; %d bytes of unchanged data were stored again", hasCatalog, c.sent)
		}
	}
}

// Manual commands and release 0.4.0 change a destination without updating its catalog.
func TestWrongCatalogLosesNothing(t *testing.T) {
	t.Parallel()
	base := newSmallChain(t)
	first, _ := base.runSchedule(base.store, Retention{Keep: oneDay})
	outdated := maps.Clone(base.mem.files)
	manual := base.backUpByHand()
	base.runSchedule(base.store, Retention{Keep: oneDay})
	catalog := base.mem.names(stateDir, "")[0]

	for name, change := range map[string]func(*chain){
		"deleted":   func(c *chain) { delete(c.mem.files, catalog) },
		"truncated": func(c *chain) { c.mem.edit(catalog, func(b []byte) []byte { return b[:len(b)/2] }) },
		"flipped":   func(c *chain) { c.mem.edit(catalog, flipBit) },
		"outdated": func(c *chain) {
			delete(c.mem.files, catalog)
			maps.Copy(c.mem.files, outdated)
		},
		"duplicated": func(c *chain) { maps.Copy(c.mem.files, outdated) },
		"a backup was removed": func(c *chain) {
			if err := c.remove(c.store, first.ID); err != nil {
				t.Fatal(err)
			}
		},
		"a new backup needs the packs of an expired one": func(c *chain) {
			c.opt.Schedule = ""
			c.backUp()
			c.opt.Schedule = first.Schedule
		},
	} {
		c := base.fork()
		change(c)
		latest, _ := c.runSchedule(c.store, Retention{})
		ids := c.restoreAll()
		if !slices.Contains(ids, manual.ID) || !slices.Contains(ids, latest.ID) || slices.Contains(ids, first.ID) {
			t.Errorf("%s: %v remain", name, ids)
		}
		if packs, catalogs := c.unneededPacks(), c.mem.names(stateDir, ""); len(packs) > 0 || len(catalogs) != 1 {
			t.Errorf("%s: the unneeded packs are %v, and the catalogs %v", name, packs, catalogs)
		}
	}
}

func TestCatalogDoesNotCacheDamage(t *testing.T) {
	t.Parallel()
	for _, file := range []string{recordFile, packsFile} {
		c := newSmallChain(t)
		manual := c.backUpByHand()
		path := manual.ID + "/" + file
		intact := c.mem.files[path]
		c.mem.edit(path, func(b []byte) []byte { b[0] ^= 1; return b })
		Prune(t.Context(), c.store, c.backUp().ID, Retention{})

		c.mem.files[path] = intact
		c.runSchedule(c.store, Retention{})
		if err := c.restore(manual); err != nil || len(c.unneededPacks()) > 0 {
			t.Errorf("after %s was repaired: %v; the unneeded packs are %v", file, err, c.unneededPacks())
		}
	}
}

func TestFaultAtEveryOperationWithCatalog(t *testing.T) {
	t.Parallel()
	base := newSmallChain(t)
	manual := base.backUpByHand()
	base.runSchedule(base.store, Retention{})
	base.random.Read(base.volume)
	latest := base.backUp()

	for _, kind := range []faultKind{failOnce, loseResponse, losePower} {
		for at, more := 0, true; more; at++ {
			c := base.fork()
			store, reached := faulty(c.mem, kind, at)
			Prune(t.Context(), store, latest.ID, Retention{})
			more = reached()
			if ids := c.restoreAll(); !slices.Contains(ids, manual.ID) || !slices.Contains(ids, latest.ID) {
				t.Fatalf("fault %d at operation %d left %v", kind, at, ids)
			}

			c.mem.now = c.mem.now.Add(abandonedAfter)
			c.runSchedule(c.store, Retention{})
			if ids, packs := c.restoreAll(), c.unneededPacks(); len(ids) != 2 || len(packs) > 0 {
				t.Fatalf("after fault %d at operation %d, the next run left %v and the unneeded packs %v", kind, at, ids, packs)
			}
		}
	}
}

// A manual backup continues a backup that is expiring. The prune considers its lease to be over.
func TestBackupDuringPruneWithCatalog(t *testing.T) {
	t.Parallel()
	base := newSmallChain(t)
	base.runSchedule(base.store, Retention{})
	succeeded := 0
	for i, pruning := 0, true; pruning; i++ {
		for j, writing := 0, true; writing; j++ {
			c, manual := base.fork(), base.fork()
			manual.mem = c.mem
			manual.opt.Schedule = ""
			var err error
			var finishBackup, finishPrune func()
			writing, finishBackup = pause(c.mem, j, func(s Store) { _, err = manual.try(s) })
			c.random.Read(c.volume)
			latest := c.backUp()
			pruning, finishPrune = pause(c.mem, i, func(s Store) { Prune(t.Context(), s, latest.ID, Retention{}) })
			finishBackup()
			finishPrune()

			maps.Copy(c.saved, manual.saved)
			if ids := c.restoreAll(); (err == nil) != (len(ids) == 2) {
				t.Fatalf("prune paused at %d, backup at %d: the backup returned %v, and %v remain", i, j, err, ids)
			}
			if err == nil {
				succeeded++
			}
		}
	}
	if succeeded == 0 {
		t.Error("no backup succeeded")
	}
}

func TestFullStoreIsPruned(t *testing.T) {
	t.Parallel()
	c := newSmallChain(t)
	c.runSchedule(c.store, Retention{})
	c.random.Read(c.volume)
	latest := c.backUp()
	c.mem.capacity = 1
	pruned, err := Prune(t.Context(), c.store, latest.ID, Retention{})
	if err == nil || pruned == nil || len(pruned.Removed) != 1 || len(c.unneededPacks()) > 0 {
		t.Errorf("Prune() = %+v, %v, want one removed backup, its packs deleted, and the catalog's error", pruned, err)
	}
}

// loseClaim creates a backup whose record says that the volume's claim is missing. It has other data.
func (c *chain) loseClaim() *Record {
	c.t.Helper()
	c.random.Read(c.volume)
	r := c.backUp()
	r.Claims = []string{}
	r.Missing = []string{r.HashClaim("shop/ledger")}
	data, err := json.Marshal(r)
	if err != nil {
		c.t.Fatalf("%v", err)
	}
	c.mem.edit(r.ID+"/"+recordFile, func([]byte) []byte { return data })
	return r
}

func TestLastGoodBackupOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	c := newSmallChain(t)
	good, _ := c.runSchedule(c.store, Retention{})
	for range 2 * maxBaselineReads {
		if _, err := Prune(t.Context(), c.store, c.loseClaim().ID, Retention{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.restore(good); err != nil || len(c.list()) != 2 {
		t.Fatalf("restore the last good backup: %v; %d backups remain, want 2", err, len(c.list()))
	}

	copy(c.volume, c.saved[good.ID][512:])
	_, err := Prune(t.Context(), c.store, c.backUp().ID, Retention{})
	if err != nil || c.sent > 0 || len(c.restoreAll()) != 1 {
		t.Errorf("after the outage: %v; %d bytes were stored again, and %d backups remain", err, c.sent, len(c.list()))
	}
}

func TestLastCopyOfAnImageOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	c := newSmallChain(t)
	var ids []string
	for _, lost := range []string{"blog:1", "blog:1", "shop:1", "shop:1", "shop:1"} {
		r := c.backUpEdited(beforeDone(missingMessage(&skeinv1.ExportMissing{Image: lost})))
		if _, err := Prune(t.Context(), c.store, r.ID, Retention{}); err != nil {
			t.Fatal(err)
		}
		ids = append(ids, r.ID)
	}

	var kept []string
	for _, b := range c.list() {
		kept = append(kept, b.ID)
	}
	if diff := cmp.Diff([]string{ids[4], ids[1]}, kept); diff != "" {
		t.Errorf("backups (-want +got):\n%s", diff)
	}
}

func TestCatalogWithInvalidContentsIsRejected(t *testing.T) {
	t.Parallel()
	const id = "2026-12-20T030000Z-0a1b2c"
	b := &Listed{ID: id, files: map[string]int64{recordFile: 1}}
	l := &listing{backups: map[string]*Listed{id: b}}
	entry, _ := json.Marshal(summary{ID: id, Stamp: b.stamp(), Packs: bitset{1}})
	z, _ := blocks.NewEncoder(nil)
	for _, text := range []string{
		``, `{"format":2}`, `{"format":1,"packs":[{"set":"..","name":"x"}]}`, `{"format":1}` + string(entry),
	} {
		c := newCatalog()
		if err := c.merge(z.EncodeAll([]byte(text), nil), l); !errors.Is(err, errCatalog) || len(c.backups) > 0 {
			t.Errorf("merge(%s) = %v, with %d summaries", text, err, len(c.backups))
		}
	}
}

func TestVerificationReachesItsSchedule(t *testing.T) {
	t.Parallel()
	c := newSmallChain(t)
	r := c.backUp()
	last := func(owner Owner) Verification {
		v, err := LastVerification(t.Context(), c.store, owner)
		if err != nil {
			t.Fatal(err)
		}
		return v
	}

	at := newYear.Add(time.Hour)
	if err := RecordVerification(t.Context(), c.store, r, at); err != nil {
		t.Fatal(err)
	}
	c.runSchedule(c.store, Retention{})
	if got := last(r.owner()); got.Backup != r.ID || !got.Time.Equal(at) {
		t.Errorf("LastVerification() = %+v, want %s at %s", got, r.ID, at)
	}
	if got := last(Owner{Cluster: "c2", Schedule: r.Schedule}); got.Backup != "" {
		t.Errorf("another cluster's schedule sees %+v", got)
	}

	c.mem.edit(verificationPath(r.owner()), func([]byte) []byte { return []byte(`{"backup":"\u001b[2J"}`) })
	if got := last(r.owner()); got.Backup != "" {
		t.Errorf("accepted the invalid record %+v", got)
	}
}
