package consensus

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skein-dev/skein/consensus/state"
)

// runCopier runs a StateCopier until the returned function is called.
func runCopier(t *testing.T, n *testNode, path string, storedAtStart uint64) (stop func()) {
	t.Helper()
	copier := &StateCopier{node: n.Node, path: path, generation: 1, storedAtStart: storedAtStart}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- copier.Run(ctx) }()

	return func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

func mustReadCopy(t *testing.T, path string) (CopyHeader, *state.Store) {
	t.Helper()
	store := state.New()
	header, err := readStateCopy(path, store)
	if err != nil {
		t.Fatal(err)
	}
	return header, store
}

func TestStateCopyFollowsChangesAtBoundedRate(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		path := filepath.Join(t.TempDir(), "state-copy")
		c.start("n1", newDisk(), withBootstrap)
		n := c.leader()
		stop := runCopier(t, n, path, 0)

		writes := map[time.Time]bool{}
		for range 60 {
			c.commit(n, put("a", "busy", -1))
			time.Sleep(time.Second + time.Millisecond)
			header, _ := mustReadCopy(t, path)
			writes[header.Written] = true
		}
		if len(writes) != 6 {
			t.Errorf("a minute of changes caused %d writes, want 6", len(writes))
		}

		time.Sleep(time.Minute)
		before, _ := mustReadCopy(t, path)
		time.Sleep(10 * time.Minute)
		if after, _ := mustReadCopy(t, path); !after.Written.Equal(before.Written) || after.Index != n.Store().Index() {
			t.Errorf("the copy of an idle cluster went from %+v to %+v", before, after)
		}

		c.commit(n, put("a", "last", -1))
		time.Sleep(time.Millisecond)
		stop()
		if _, store := mustReadCopy(t, path); body(store, "a") != "last" {
			t.Errorf("after a shutdown, the copy has %q, want the last change", body(store, "a"))
		}
	})
}

func TestStateCopyIsNeverReplacedByRewoundState(t *testing.T) {
	alone := []Member{{Name: "n1", Voter: true}}
	for _, tt := range []struct {
		name          string
		stored        CopyHeader // "own" stands for the node's store ID
		storedAtStart uint64
		wantKept      bool
	}{
		{name: "older", stored: CopyHeader{StoreID: "own", Generation: 1, Index: 3, Members: alone}, storedAtStart: 3},
		{name: "earlier generation", stored: CopyHeader{StoreID: "other", Index: 900}},
		{name: "newer", stored: CopyHeader{StoreID: "own", Generation: 1, Index: 900}, wantKept: true},
		{name: "overtaken by a rewound log", stored: CopyHeader{StoreID: "own", Generation: 1, Index: 3, Members: alone}, storedAtStart: 2, wantKept: true},
		{name: "other store", stored: CopyHeader{StoreID: "other", Generation: 1, Index: 1}, storedAtStart: 3, wantKept: true},
		{name: "later generation", stored: CopyHeader{StoreID: "other", Generation: 2, Index: 1}, wantKept: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				path := filepath.Join(t.TempDir(), "state-copy")
				c.start("n1", newDisk(), withBootstrap)
				n := c.leader()
				for range 5 {
					c.commit(n, put("a", "1", -1))
				}
				if tt.stored.StoreID == "own" {
					tt.stored.StoreID = n.Store().StoreID()
				}
				if err := writeStateCopy(path, tt.stored, state.New().Snapshot()); err != nil {
					t.Fatal(err)
				}

				runCopier(t, n, path, tt.storedAtStart)()
				if kept, _ := filepath.Glob(path + ".*"); (len(kept) == 1) != tt.wantKept {
					t.Errorf("kept %v, want the earlier copy kept: %v", kept, tt.wantKept)
				}
				if header, _ := mustReadCopy(t, path); header.Index != n.Store().Index() {
					t.Errorf("the copy has entry %d, want %d", header.Index, n.Store().Index())
				}
			})
		})
	}
}

func TestNonMemberLeavesStateCopyAlone(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		path := filepath.Join(t.TempDir(), "state-copy")
		if err := os.WriteFile(path, []byte("earlier"), 0o600); err != nil {
			t.Fatal(err)
		}

		stop := runCopier(t, c.start("n1", newDisk()), path, 0)
		time.Sleep(time.Minute)
		stop()
		if data, err := os.ReadFile(path); string(data) != "earlier" {
			t.Errorf("got %q, %v, want the file unchanged", data, err)
		}
	})
}
