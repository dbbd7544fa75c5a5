package consensus

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/consensustest"
)

// When the raft library installs a snapshot, it deletes the whole of a monotonic log. logStore must
// keep the acknowledged entries that follow the snapshot.
func TestInstallSnapshotKeepsLaterEntries(t *testing.T) {
	for _, c := range []struct {
		name       string
		index      uint64 // last entry of the snapshot
		term       uint64
		all        bool // the library is about to delete the whole log
		from, to   uint64
		want, last uint64 // first and last remaining entries
	}{
		{"snapshot within the log", 6, 1, true, 1, 10, 7, 10},
		{"snapshot at the end of the log", 10, 1, true, 1, 10, 0, 0},
		{"snapshot beyond the log", 20, 2, true, 1, 10, 0, 0},
		{"snapshot with a different term", 6, 2, true, 1, 10, 0, 0},
		{"conflict beyond the snapshot", 6, 1, false, 8, 10, 1, 7},
		{"snapshot installed again", 0, 0, true, 1, 10, 1, 10},
		{"conflict right after the snapshot", 0, 0, false, 1, 10, 0, 0},
		{"regular compaction", 6, 1, false, 1, 4, 5, 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			stores, err := consensustest.NewDisk(1).Open()
			if err != nil {
				t.Fatal(err)
			}
			w := newDiskWatch(&Config{Writes: func() func(error) { return func(error) {} }}, func() {}, func() {})
			logs, err := newLogStore(stores.Log, stores.Snapshots, w)
			if err != nil {
				t.Fatal(err)
			}
			for i := range uint64(10) {
				if err := logs.StoreLog(&raft.Log{Index: i + 1, Term: 1}); err != nil {
					t.Fatal(err)
				}
			}
			snaps := snapshots{stores.Snapshots, logs}
			sink, err := snaps.Create(1, c.index, c.term, raft.Configuration{}, 1, nil)
			if err == nil {
				err = sink.Close()
			}
			if err != nil {
				t.Fatal(err)
			}
			for _, index := range []uint64{c.index - 1, c.index + 1} { // an older snapshot and a canceled one
				other, err := snaps.Create(1, index, c.term, raft.Configuration{}, 1, nil)
				if err != nil {
					t.Fatal(err)
				}
				if index < c.index {
					err = other.Close()
				} else {
					err = other.Cancel()
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			if c.all {
				if _, err := logs.LastIndex(); err != nil {
					t.Fatal(err)
				}
			}
			if err := logs.DeleteRange(c.from, c.to); err != nil {
				t.Fatal(err)
			}
			first, _ := stores.Log.FirstIndex()
			last, _ := stores.Log.LastIndex()
			if got, want := []uint64{first, last}, []uint64{c.want, c.last}; !slices.Equal(got, want) {
				t.Errorf("log range = [%d %d], want %d", first, last, want)
			}
		})
	}
}
