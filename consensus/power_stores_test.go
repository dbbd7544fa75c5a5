package consensus

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/consensustest/power"
)

// powerStep is one operation on the stores, together with its effect on the model.
type powerStep struct {
	do    func(*Stores) error
	model func(*storeModel)
}

// storeModel is the expected content of the stores.
type storeModel struct {
	first, last uint64 // both 0 if there are no entries
	generation  map[uint64]int
	stable      uint64
	snapshot    uint64 // index of the latest snapshot
}

func (m *storeModel) empty() bool { return m.last == 0 || m.first > m.last }

func (m *storeModel) clone() *storeModel {
	c := *m
	c.generation = make(map[uint64]int)
	maps.Copy(c.generation, m.generation)
	return &c
}

func powerEntry(index uint64, generation int) *raft.Log {
	data := make([]byte, 100+index*577%1500)
	rng := rand.New(rand.NewPCG(index, uint64(generation)))
	for i := range data {
		data[i] = byte(1 + rng.IntN(255))
	}
	return &raft.Log{Index: index, Term: uint64(generation), Data: data}
}

func powerAppend(from, to uint64, generation int) powerStep {
	return powerStep{
		func(s *Stores) error {
			var logs []*raft.Log
			for index := from; index <= to; index++ {
				logs = append(logs, powerEntry(index, generation))
			}
			return s.Log.StoreLogs(logs)
		},
		func(m *storeModel) {
			if m.empty() {
				m.first = from
			}
			for index := from; index <= to; index++ {
				m.generation[index] = generation
			}
			m.last = to
		},
	}
}

func powerDelete(from, to uint64) powerStep {
	return powerStep{
		func(s *Stores) error { return s.Log.DeleteRange(from, to) },
		func(m *storeModel) {
			if from <= m.first {
				m.first = to + 1
			} else {
				m.last = from - 1
			}
		},
	}
}

func powerSet(value uint64) powerStep {
	return powerStep{
		func(s *Stores) error { return s.Stable.SetUint64([]byte("term"), value) },
		func(m *storeModel) { m.stable = value },
	}
}

func powerSnapshotData(index uint64) []byte { return powerEntry(index+1000, 9).Data }

func powerSnapshot(index uint64) powerStep {
	return powerStep{
		func(s *Stores) error {
			_, transport := raft.NewInmemTransport("n1")
			sink, err := s.Snapshots.Create(1, index, 1, raft.Configuration{}, 1, transport)
			if err != nil {
				return err
			}
			if _, err := sink.Write(powerSnapshotData(index)); err != nil {
				return err
			}
			return sink.Close()
		},
		func(m *storeModel) { m.snapshot = index },
	}
}

// powerSteps returns steps that fill several segments, truncate the log at both ends, and take more
// snapshots than are retained.
func powerSteps() []powerStep {
	return []powerStep{
		powerSet(1),
		powerAppend(1, 1, 1), powerAppend(2, 6, 1), powerAppend(7, 16, 1),
		powerSet(2),
		powerDelete(13, 16), powerAppend(13, 14, 2), // a new leader overwrites a conflicting suffix
		powerSnapshot(9), powerDelete(1, 8),
		powerAppend(15, 30, 2),
		powerSnapshot(20), powerDelete(9, 18),
		powerAppend(31, 31, 2),
		powerSnapshot(28), powerDelete(19, 27),
		powerDelete(28, 31), powerAppend(40, 44, 3), // a snapshot from the leader is installed
		powerSet(3),
	}
}

func storesWork(dir string, acks io.Writer) {
	stores, err := openStores(filepath.Join(dir, "raft"), powerSegment, Evidence{}, nil)
	if err != nil {
		panic(err)
	}
	fmt.Fprintln(acks, "open")
	for i, step := range powerSteps() {
		if err := step.do(stores); err != nil {
			panic(fmt.Sprintf("step %d: %v", i, err))
		}
		fmt.Fprintln(acks, i)
	}
}

func TestStoresSurvivePowerLoss(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("too slow under the race detector")
	}
	powerCuts(t, "stores", 2, checkStores)
}

// Verify that the check in TestStoresSurvivePowerLoss detects a missing sync.
func TestMissingSyncIsDetected(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("too slow under the race detector")
	}
	for _, skipped := range []string{".wal", "wal-meta.db", "raft/log", "raft", ".", "raft/snapshots", ".tmp", "meta.json", "state.bin"} {
		workload := powerWorkload(t, "stores")
		workload.Skip = func(path string) bool {
			return path == skipped || len(skipped) > 1 && skipped != "raft" && strings.HasSuffix(path, skipped)
		}
		recording, err := power.Run(workload)
		if err != nil {
			t.Fatal(err)
		}
		if len(recording.Verify(0, lines(checkStores))) == 0 {
			t.Errorf("missing sync of %s was not detected", skipped)
		}
	}
}

// checkStores opens the recovered stores and compares them with the acknowledged steps.
func checkStores(dir string, acks []string) error {
	stores, err := openStores(filepath.Join(dir, "raft"), powerSegment, Evidence{}, nil)
	if err != nil {
		return err
	}
	defer stores.Close()
	steps := powerSteps()
	want := &storeModel{generation: make(map[uint64]int)}
	done := max(0, len(acks)-1)
	for _, step := range steps[:done] {
		step.model(want)
	}
	next := want.clone()
	if done < len(steps) {
		steps[done].model(next)
	}
	if err := compareLog(stores, want, next); err != nil {
		return err
	}
	if got, err := stores.Stable.GetUint64([]byte("term")); err != nil && want.stable != 0 || got != want.stable && got != next.stable {
		return fmt.Errorf("term is %d, %w, want %d or %d", got, err, want.stable, next.stable)
	}
	if err := compareSnapshots(stores, want, next); err != nil {
		return err
	}
	if err := noOrphans(dir); err != nil {
		return err
	}
	return checkWritable(stores)
}

func compareLog(stores *Stores, want, next *storeModel) error {
	first, err1 := stores.Log.FirstIndex()
	last, err2 := stores.Log.LastIndex()
	if err1 != nil || err2 != nil {
		return fmt.Errorf("get first and last index: %w, %w", err1, err2)
	}
	switch {
	case first == 0 && last == 0 && (want.empty() || next.empty()):
		return nil
	case first == want.first && last == want.last, first == next.first && last == next.last:
	case first == next.first && !want.empty() && want.last <= last && last <= next.last: // a partial append
	default:
		return fmt.Errorf("the log is %d to %d, want %d to %d or %d to %d", first, last, want.first, want.last, next.first, next.last)
	}
	for index := first; index <= last; index++ {
		var got raft.Log
		if err := stores.Log.GetLog(index, &got); err != nil {
			return fmt.Errorf("entry %d of %d to %d: %w", index, first, last, err)
		}
		if !bytes.Equal(got.Data, powerEntry(index, next.generation[index]).Data) {
			return fmt.Errorf("entry %d has the wrong data", index)
		}
	}
	return nil
}

func compareSnapshots(stores *Stores, want, next *storeModel) error {
	metas, err := stores.Snapshots.List()
	if err != nil {
		return err
	}
	var newest uint64
	for i, meta := range metas {
		_, r, err := stores.Snapshots.Open(meta.ID)
		if err != nil {
			return fmt.Errorf("snapshot %s: %w", meta.ID, err)
		}
		got, err := io.ReadAll(r)
		_ = r.Close() // read-only
		if err != nil || !bytes.Equal(got, powerSnapshotData(meta.Index)) {
			return fmt.Errorf("snapshot %s has the wrong data: %w", meta.ID, err)
		}
		if i == 0 {
			newest = meta.Index
		}
	}
	if newest != want.snapshot && newest != next.snapshot {
		return fmt.Errorf("latest snapshot is at index %d, want %d or %d", newest, want.snapshot, next.snapshot)
	}
	return nil
}

// noOrphans returns an error if there are incomplete snapshots.
func noOrphans(dir string) error {
	names, err := os.ReadDir(filepath.Join(dir, "raft", "snapshots"))
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, err := os.Stat(filepath.Join(dir, "raft", "snapshots", name.Name(), "meta.json")); err != nil || strings.HasSuffix(name.Name(), ".tmp") {
			return fmt.Errorf("incomplete snapshot %s was not removed", name.Name())
		}
	}
	return nil
}

// checkWritable verifies that the stores accept further writes.
func checkWritable(stores *Stores) error {
	last, err := stores.Log.LastIndex()
	if err != nil {
		return err
	}
	for index := last + 1; index < last+12; index++ { // more than one segment
		if err := stores.Log.StoreLog(powerEntry(index, 5)); err != nil {
			return fmt.Errorf("append %d: %w", index, err)
		}
	}
	for index := last + 1; index < last+12; index++ {
		var got raft.Log
		if err := stores.Log.GetLog(index, &got); err != nil || !bytes.Equal(got.Data, powerEntry(index, 5).Data) {
			return fmt.Errorf("entry %d, appended after recovery, has the wrong data: %w", index, err)
		}
	}
	return powerSet(77).do(stores)
}
