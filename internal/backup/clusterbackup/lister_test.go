package clusterbackup

import (
	"strings"
	"sync/atomic"
	"testing"
)

// countOpens returns a Store that counts the files whose name has a suffix as they are opened.
func countOpens(store Store, suffix string, n *atomic.Int64) Store {
	return hookedStore{store, func(op, name string, run func() error) error {
		if op == "open" && strings.HasSuffix(name, suffix) {
			n.Add(1)
		}
		return run()
	}}
}

func TestListerReadsEachBackupOnce(t *testing.T) {
	t.Parallel()
	c := newChain(t, testBlock)
	var (
		lister Lister
		opened atomic.Int64
	)
	list := func(wantBackups int, wantOpened int64) []*Listed {
		t.Helper()
		opened.Store(0)
		all, err := lister.List(t.Context(), countOpens(c.store, "", &opened))
		if err != nil || len(all) != wantBackups || opened.Load() != wantOpened {
			t.Fatalf("List() = %d backups, %v after %d reads; want %d after %d", len(all), err, opened.Load(), wantBackups, wantOpened)
		}
		return all
	}

	first := c.backUp()
	c.backUp()
	list(2, 4)
	list(2, 0)

	last := c.backUp()
	if all := list(3, 2); all[0].ID != last.ID || all[0].Err != nil {
		t.Errorf("the newest backup is %+v, want %s", all[0], last.ID)
	}

	if err := c.remove(c.store, first.ID); err != nil {
		t.Fatal(err)
	}
	list(2, 0)

	c.mem.edit(c.packsOf(last)[0], func(b []byte) []byte { b[300]++; return b })
	if err := Check(t.Context(), c.store, last); !isDamaged(err) {
		t.Fatalf("Check() = %v, want damage", err)
	}
	if all := list(2, 4); !isDamaged(all[0].Err) {
		t.Errorf("after a failed check, the backup is listed with %v", all[0].Err)
	}
}

func TestListRecordsReadsNoPackList(t *testing.T) {
	t.Parallel()
	c := newChain(t, testBlock)
	r := c.backUp()
	delete(c.mem.files, c.packsOf(r)[0])

	var opened atomic.Int64
	all, err := ListRecords(t.Context(), countOpens(c.store, packsFile, &opened))
	if err != nil || len(all) != 1 || all[0].Err != nil || opened.Load() > 0 {
		t.Errorf("ListRecords() = %v, %v after reading %d lists of packs", all, err, opened.Load())
	}
}
