package consensus

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/logcheck"
	"github.com/skein-dev/skein/consensus/logscan"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

// The stores of filledStores have entries up to filledLast, of which those from 11 on are in the log.
// They have snapshots at entries 10 and 20, and a vote in term 3.
const filledLast = 40

var ownEvidence = Evidence{Name: "n1", Existed: true}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func soleVoter(name string) raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(name), Address: raft.ServerAddress(name)}}}
}

func saveSnapshot(s *Stores, index, term uint64) error {
	_, transport := raft.NewInmemTransport("n1")
	sink, err := s.Snapshots.Create(1, index, term, soleVoter("n1"), 1, transport)
	if err != nil {
		return err
	}
	_, err = sink.Write(powerSnapshotData(index))
	return errors.Join(err, sink.Close())
}

func vote(s raft.StableStore, term uint64) error {
	return errors.Join(s.SetUint64(stableTerm, term), s.SetUint64(voteTermKey, term), s.Set([]byte(logcheck.KeyCandidate), []byte("candidate")))
}

func filledStores(t *testing.T) (dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "raft")
	s, err := openStores(dir, powerSegment, Evidence{}, nil)
	check(t, err)
	check(t, vote(s.Stable, 2))
	for index := uint64(1); index <= filledLast; index++ {
		check(t, s.Log.StoreLog(powerEntry(index, 2)))
	}
	check(t, errors.Join(saveSnapshot(s, 10, 2), s.Log.DeleteRange(1, 10), saveSnapshot(s, 20, 2), vote(s.Stable, 3), s.Close()))
	return dir
}

func match(t *testing.T, dir, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(paths) == 0 {
		t.Fatalf("no file matches %s: %v", pattern, err)
	}
	return paths
}

// locate returns the segment with some bytes, and their offset.
func locate(t *testing.T, dir string, content []byte) (path string, offset int) {
	t.Helper()
	for _, path := range match(t, dir, "log/*.wal") {
		data, err := os.ReadFile(path)
		check(t, err)
		if offset := bytes.Index(data, content); offset >= 0 {
			return path, offset
		}
	}
	t.Fatalf("no segment contains %q", content)
	return "", 0
}

// A fault damages the stores of filledStores.
type fault func(t *testing.T, dir string)

func atEntry(index uint64, change func(data []byte, offset int) []byte) fault {
	return func(t *testing.T, dir string) {
		path, offset := locate(t, dir, powerEntry(index, 2).Data)
		rewrite(t, path, func(data []byte) []byte { return change(data, offset) })
	}
}

func flipBit(data []byte, offset int) []byte {
	data[offset] ^= 1
	return data
}

func zeroBlock(data []byte, offset int) []byte {
	start := offset / 4096 * 4096
	clear(data[start:min(len(data), start+4096)])
	return data
}

func cut(data []byte, offset int) []byte { return data[:offset] }

func removeSegment(index uint64) fault {
	return func(t *testing.T, dir string) {
		path, _ := locate(t, dir, powerEntry(index, 2).Data)
		check(t, os.Remove(path))
	}
}

func remove(pattern string) fault {
	return func(t *testing.T, dir string) {
		for _, path := range match(t, dir, pattern) {
			check(t, os.RemoveAll(path))
		}
	}
}

func rewriteAll(pattern string, change func([]byte) []byte) fault {
	return func(t *testing.T, dir string) {
		for _, path := range match(t, dir, pattern) {
			rewrite(t, path, change)
		}
	}
}

func replace(pattern, old, damaged string) fault {
	return rewriteAll(pattern, func(data []byte) []byte { return bytes.ReplaceAll(data, []byte(old), []byte(damaged)) })
}

func both(first, second fault) fault {
	return func(t *testing.T, dir string) {
		first(t, dir)
		second(t, dir)
	}
}

const metaFile = "log/wal-meta.db"

// expectDamage verifies that opening the stores reports damage and changes no file.
func expectDamage(t *testing.T, dir string, evidence Evidence) *DamageError {
	t.Helper()
	before, _ := readTree(dir)
	s, err := openStores(dir, powerSegment, evidence, nil)
	damage, ok := errors.AsType[*DamageError](err)
	if !ok {
		if err == nil {
			s.Close()
		}
		t.Fatalf("got error %v, want damage", err)
	}
	if after, _ := readTree(dir); !maps.Equal(before, after) {
		t.Error("the damaged stores were changed")
	}
	return damage
}

func TestLossIsReportedAsDamage(t *testing.T) {
	t.Parallel()
	noWatermark := remove(logcheck.WatermarkName)
	for name, damage := range map[string]fault{
		"zeroed block in a sealed segment":     both(noWatermark, atEntry(25, zeroBlock)),
		"flipped bit in a sealed segment":      both(noWatermark, atEntry(25, flipBit)),
		"truncated sealed segment":             both(noWatermark, atEntry(25, cut)),
		"deleted sealed segment":               both(noWatermark, removeSegment(25)),
		"flipped bit before the last write":    both(noWatermark, atEntry(filledLast-1, flipBit)),
		"flipped bit in the last write":        atEntry(filledLast, flipBit),
		"zeroed block with the last write":     atEntry(filledLast, zeroBlock),
		"truncated tail":                       atEntry(filledLast, cut),
		"deleted tail":                         removeSegment(filledLast),
		"deleted metadata":                     both(noWatermark, remove(metaFile)),
		"empty metadata":                       both(noWatermark, rewriteAll(metaFile, func([]byte) []byte { return nil })),
		"truncated metadata":                   both(noWatermark, rewriteAll(metaFile, func(b []byte) []byte { return b[:8192] })),
		"flipped bit in the list of segments":  both(noWatermark, replace(metaFile, `"MinIndex":11`, `"MinIndex":31`)),
		"flipped bit in the name of the term":  both(noWatermark, replace(metaFile, "CurrentTerm", "CurrentTerl")),
		"flipped bit in the term":              replace(metaFile, "CurrentTerm\x03", "CurrentTerm\x02"),
		"flipped bit in the vote":              replace(metaFile, "candidate", "candidatd"),
		"zeroed meta page without a watermark": both(noWatermark, rewriteAll(metaFile, func(b []byte) []byte { return zeroBlock(b, 0) })),
		"all snapshots damaged":                both(noWatermark, rewriteAll("snapshots/*/state.bin", func(b []byte) []byte { return flipBit(b, 9) })),
		"all snapshots deleted":                both(noWatermark, remove("snapshots")),
		"abandoned earlier":                    func(t *testing.T, dir string) { check(t, AbandonStores(dir)) },
		"deleted log":                          remove("log"),
		"deleted directory":                    remove("."),
	} {
		t.Run(name, func(t *testing.T) {
			dir := filledStores(t)
			damage(t, dir)
			t.Log(expectDamage(t, dir, ownEvidence))
		})
	}
}

// expectFilled verifies that the stores have all the content that filledStores wrote.
func expectFilled(t *testing.T, dir string) {
	t.Helper()
	s, err := openStores(dir, powerSegment, ownEvidence, nil)
	check(t, err)
	defer s.Close()

	snapshots, err := s.Snapshots.List()
	check(t, err)
	_, r, err := s.Snapshots.Open(snapshots[0].ID)
	check(t, err)
	r.Close()
	if !slices.Equal(snapshots[0].Configuration.Servers, soleVoter("n1").Servers) {
		t.Errorf("the snapshot has the members %v", snapshots[0].Configuration.Servers)
	}
	for index := snapshots[0].Index + 1; index <= filledLast; index++ {
		var got raft.Log
		if err := s.Log.GetLog(index, &got); err != nil || !bytes.Equal(got.Data, powerEntry(index, 2).Data) {
			t.Fatalf("entry %d is wrong: %v", index, err)
		}
	}

	term, err1 := s.Stable.GetUint64(stableTerm)
	voteTerm, err2 := s.Stable.GetUint64(voteTermKey)
	candidate, err3 := s.Stable.Get([]byte(logcheck.KeyCandidate))
	if err := errors.Join(err1, err2, err3); err != nil || term < 3 || voteTerm != 3 || string(candidate) != "candidate" {
		t.Errorf("got term %d and a vote for %q in term %d (%v), want the vote of term 3", term, candidate, voteTerm, err)
	}
}

func TestDamageWithoutLossIsRepaired(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]fault{
		"entry below the snapshot":       atEntry(18, flipBit),
		"deleted segment below it":       removeSegment(11),
		"older snapshot":                 rewriteAll("snapshots/2-10-*/state.bin", func(b []byte) []byte { return b[:9] }),
		"newer snapshot":                 rewriteAll("snapshots/2-20-*/state.bin", func(b []byte) []byte { return flipBit(b, 9) }),
		"members of the newer snapshot":  replace("snapshots/2-20-*/meta.json", `"Suffrage":0`, `"Suffrage":1`),
		"metadata of the newer snapshot": remove("snapshots/2-20-*/meta.json"),
		"deleted newer snapshot":         remove("snapshots/2-20-*"),
	} {
		t.Run(name, func(t *testing.T) {
			dir := filledStores(t)
			damage(t, dir)
			before, err := readTree(dir)
			check(t, err)

			expectFilled(t, dir)
			expectFilled(t, dir)
			repairs, err := UnreportedRepairs(dir)
			if err != nil || len(repairs) != 1 || !repairs[0].Local {
				t.Fatalf("got repairs %+v, %v; want one local repair", repairs, err)
			}
			after, err := readTree(dir)
			check(t, err)
			for path, content := range before {
				if !slices.Contains(slices.Collect(maps.Values(after)), content) {
					t.Errorf("%s was not kept", path)
				}
			}

			check(t, repairs[0].MarkReported())
			if repairs, err := UnreportedRepairs(dir); err != nil || len(repairs) > 0 {
				t.Errorf("after MarkReported: got repairs %+v, %v; want none", repairs, err)
			}
		})
	}
}

// Damage to the metadata must be reported or have no effect. It must not crash bbolt.
func TestFlippedMetadataIsReportedOrHarmless(t *testing.T) {
	t.Parallel()
	template := filledStores(t)
	meta, err := os.ReadFile(filepath.Join(template, metaFile))
	check(t, err)

	step := testtier.Size(211, 53, 1)
	reported := 0
	for bit := 0; bit < 8*len(meta); bit += step {
		offset := bit / 8
		if offset%4096 >= 96 && (meta[offset] == 0 || bit%7 != 0) {
			continue // most of these bytes are unused, or JSON
		}
		dir, err := os.MkdirTemp(filepath.Dir(template), "")
		check(t, errors.Join(err, os.CopyFS(dir, os.DirFS(template))))
		rewrite(t, filepath.Join(dir, metaFile), func(data []byte) []byte {
			data[offset] ^= 1 << (bit % 8)
			return data
		})

		report, err := logcheck.Check(dir, ownEvidence)
		check(t, err)
		if len(report.Findings) > 0 && !report.Repairable {
			reported++
		} else {
			expectFilled(t, dir)
		}
		if t.Failed() {
			t.Fatalf("bit %d of byte %d was flipped", bit%8, offset)
		}
		check(t, os.RemoveAll(dir))
	}
	if reported == 0 {
		t.Error("no damage was reported")
	}
}

// A log that a released build wrote has no watermark.
func TestEvidenceShowsLostEnd(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		evidence Evidence
		damaged  bool
	}{
		"none":                                {Evidence{Name: "n1"}, false},
		"the entry was applied":               {Evidence{Name: "n1", Applied: filledLast}, true},
		"the entry before it was applied":     {Evidence{Name: "n1", Applied: filledLast - 1}, false},
		"the only voter has committed it":     {Evidence{Name: "n1", Committed: filledLast}, true},
		"another node has committed it alone": {Evidence{Name: "n2", Committed: filledLast}, false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filledStores(t)
			both(remove(logcheck.WatermarkName), atEntry(filledLast, flipBit))(t, dir)
			if tc.damaged {
				expectDamage(t, dir, tc.evidence)
				return
			}
			s, err := openStores(dir, powerSegment, tc.evidence, nil)
			check(t, err)
			check(t, s.Close())
		})
	}
}

func TestDamagedWatermarkIsReplaced(t *testing.T) {
	t.Parallel()
	dir := filledStores(t)
	rewriteAll(logcheck.WatermarkName, func(b []byte) []byte { return flipBit(b, 14) })(t, dir)
	expectFilled(t, dir)

	atEntry(filledLast, flipBit)(t, dir)
	expectDamage(t, dir, ownEvidence)
}

// Regression test: the deleted entries of the segment before it were taken for those of a missing one.
func TestDeletedEntriesDoNotReplaceMissingSegment(t *testing.T) {
	t.Parallel()
	dir := filledStores(t)
	s, err := openStores(dir, powerSegment, ownEvidence, nil)
	check(t, err)
	check(t, errors.Join(s.Log.DeleteRange(35, filledLast), powerAppend(35, 37, 3).do(s)))
	check(t, errors.Join(s.Log.DeleteRange(37, 37), powerAppend(37, 38, 3).do(s), s.Close()))

	path, _ := locate(t, dir, powerEntry(35, 3).Data)
	check(t, os.Remove(path))
	expectDamage(t, dir, ownEvidence)
}

// After a rollback, a released build leaves the watermark as it is.
func TestShorterLogOfNewerTermIsAccepted(t *testing.T) {
	t.Parallel()
	dir := filledStores(t)
	s, err := openAsReleased(dir)
	check(t, err)
	check(t, errors.Join(s.Log.DeleteRange(35, filledLast), s.Log.StoreLog(powerEntry(35, 3)), s.Close()))

	s, err = openStores(dir, powerSegment, ownEvidence, nil)
	check(t, err)
	check(t, s.Close())
}

func TestDiscardedStoresDoNotVoteUntilCaughtUp(t *testing.T) {
	t.Parallel()
	dir := filledStores(t)
	atEntry(25, flipBit)(t, dir)
	evidence := Evidence{Name: "n1", Existed: true, Applied: filledLast, Committed: filledLast}
	const expelledAt = 50
	kept, err := DiscardStores(dir, expectDamage(t, dir, evidence), expelledAt, discardLogger)
	check(t, err)
	if log, err := logscan.Scan(filepath.Join(kept, "log")); err != nil || len(log.Damage()) != 1 || log.LastIndex() != filledLast {
		t.Errorf("%s does not have the damaged log: %v", kept, err)
	}

	// The first entry of the cluster makes this node the only voter.
	s, err := OpenStoresWith(dir, evidence, nil)
	check(t, err)
	first := &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(soleVoter("n1"))}
	check(t, errors.Join(s.Stable.SetUint64(stableTerm, 1), s.Log.StoreLog(first), s.Close()))
	s, err = OpenStoresWith(dir, evidence, nil)
	check(t, err)
	check(t, s.Close())

	quick := func(cfg *Config, _ *[]Duty) {
		cfg.HeartbeatTimeout = 10 * time.Millisecond
		cfg.ElectionTimeout = 10 * time.Millisecond
		cfg.LeaderLeaseTimeout = 10 * time.Millisecond
	}
	node := newNetwork().boot(t, "n1", dir, quick)
	time.Sleep(300 * time.Millisecond) // many election timeouts
	if _, _, err := node.Members(); node.Term() != 1 || !errors.Is(err, ErrNoCluster) {
		t.Fatalf("got term %d and error %v from Members, want no election and no members", node.Term(), err)
	}
	if err := node.stable().SetUint64(voteTermKey, 1); !errors.Is(err, errCatchingUp) {
		t.Fatalf("storing a vote returned %v, want a refusal", err)
	}
	node.stop()

	// Once it has received the entry at that index from a leader, it must be able to succeed that leader.
	network := newNetwork()
	leader := network.boot(t, "n2", t.TempDir(), withBootstrap)
	awaitLeader(t, leader)
	index, err := leader.Expel(t.Context(), "n1")
	check(t, err)
	_, err = DiscardStores(dir, &DamageError{Findings: []string{"test"}}, index, discardLogger)
	check(t, err)

	node = network.boot(t, "n1", dir)
	check(t, leader.AddVoter(t.Context(), "n1", 0))
	if err := leader.Remove(t.Context(), "n2", 0); err != nil && !errors.Is(err, ErrUncertain) {
		t.Fatal(err)
	}
	awaitLeader(t, node)
	if members, _, err := node.Members(); err != nil || len(members) != 1 {
		t.Errorf("got members %v, %v; want only n1", members, err)
	}
}

func TestInterruptedReplacementIsFinished(t *testing.T) {
	t.Parallel()
	dir := filledStores(t)
	check(t, os.CopyFS(filepath.Join(dir, partialLog), os.DirFS(filepath.Join(dir, "snapshots"))))
	check(t, os.Rename(filepath.Join(dir, "log"), filepath.Join(dir, completeLog)))
	expectFilled(t, dir)
}

func TestKeptFilesAreBounded(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for i := range 6 {
		_, err := recordRepair(dir, Repair{Damage: fmt.Sprint(i)})
		check(t, err)
		time.Sleep(2 * time.Millisecond) // the names have a resolution of 1 ms
	}
	remaining := func() (names string) {
		repairs, err := UnreportedRepairs(dir)
		check(t, err)
		for _, r := range repairs {
			names += r.Damage
		}
		return names
	}

	check(t, pruneKept(dir, maxKept, time.Now()))
	if got := remaining(); got != "045" {
		t.Errorf("kept the repairs %q, want the first and the last two", got)
	}
	check(t, pruneKept(dir, maxKept, time.Now().Add(maxKeptAge+time.Hour)))
	if got := remaining(); got != "" {
		t.Errorf("kept the repairs %q beyond their age", got)
	}
}

func TestChangedEntryIsNeitherReadNorCompacted(t *testing.T) {
	t.Parallel()
	for _, index := range []uint64{25, filledLast + 1} { // written before and after the log was opened
		dir := filledStores(t)
		s, err := openStores(dir, powerSegment, ownEvidence, nil)
		check(t, err)
		check(t, s.Log.StoreLog(powerEntry(filledLast+1, 2)))
		atEntry(index, flipBit)(t, dir)

		_, isDamage := errors.AsType[*DamageError](s.Log.GetLog(index, new(raft.Log)))
		if !isDamage {
			t.Errorf("entry %d was read despite a flipped bit", index)
		}
		if err := s.Log.DeleteRange(11, 30); err == nil {
			t.Error("a damaged log was compacted")
		}
		check(t, s.Close())
	}
}

func TestSnapshotNoticesDamage(t *testing.T) {
	t.Parallel()
	dir := filledStores(t)
	s, err := openStores(dir, powerSegment, ownEvidence, nil)
	check(t, err)
	defer s.Close()
	atEntry(25, zeroBlock)(t, dir)

	check(t, saveSnapshot(s, 35, 2))
	if _, isDamage := errors.AsType[*DamageError](s.Log.DeleteRange(11, 35)); !isDamage {
		t.Error("the damaged entry was compacted")
	}
}

func TestRunningServerRepairsItsLogFromMemory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	node := newNetwork().boot(t, "n1", dir, withBootstrap)
	awaitLeader(t, node)
	for _, name := range []string{"first", "second", "third"} {
		mustCommit(t, node, put(name, "1", 0))
	}
	path, offset := locate(t, dir, []byte("second"))
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	check(t, err)
	_, err = file.WriteAt([]byte("S"), int64(offset))
	check(t, errors.Join(err, file.Close()))

	if err := node.stores.watch(t.Context(), node.Node, 10*time.Millisecond); err == nil || !strings.Contains(err.Error(), "damaged") {
		t.Fatalf("got %v, want damage", err)
	}
	node.stop()

	node = newNetwork().boot(t, "n1", dir)
	awaitLeader(t, node)
	if _, ok := node.Store().Get(pod("second")); !ok {
		t.Error("the damaged entry is lost")
	}
	if repairs, err := UnreportedRepairs(dir); err != nil || len(repairs) != 1 {
		t.Errorf("got repairs %+v, %v; want one", repairs, err)
	}
}
