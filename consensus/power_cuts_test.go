package consensus

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/skein-dev/skein/consensus/consensustest/power"
	"github.com/skein-dev/skein/consensus/logcheck"
	"github.com/skein-dev/skein/consensus/logscan"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

var (
	cutSeeds     = flag.Int("cut-seeds", 0, "number of seeds of TestPowerCutsRaiseNoAlarm; 0 selects that of the tier")
	firstCutSeed = flag.Int("first-cut-seed", 0, "first seed of TestPowerCutsRaiseNoAlarm")

	discardLogger = slog.New(slog.DiscardHandler)
)

const (
	cutsPerSeed = 4
	stepsPerCut = 10
	cutPlan     = "SKEIN_POWER_PLAN" // the workload's seed, whether it acts as a released build, and its initial files
)

// TestPowerCutsRaiseNoAlarm runs a random workload on the real stores, cuts the power at a random
// sync, and continues on what the disk has kept. In a third of the seeds, the first two runs write
// as released builds do. Each seed ends with planted damage, which must be found.
func TestPowerCutsRaiseNoAlarm(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("too slow under the race detector")
	}
	seeds := cmp.Or(*cutSeeds, testtier.Size(4, 4, 1000))
	var torn, planted int
	for seed := *firstCutSeed; seed < *firstCutSeed+seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(uint64(seed), 0))
			disk := t.TempDir()
			for i := range cutsPerSeed {
				var acks string
				disk, acks = cutPower(t, rng, disk, seed%3 == 0 && i < 2)

				report, err := logcheck.Check(filepath.Join(disk, "raft"), Evidence{Name: "n1", Applied: lastAck(acks)})
				check(t, err)
				if len(report.Findings)+len(report.Warnings) > 0 {
					t.Fatalf("false alarm after cut %d: %q %q", i+1, report.Findings, report.Warnings)
				}
				if report.Tail != nil && report.Tail.Used > report.Tail.End {
					torn++
				}
			}
			if plantDamage(t, rng, filepath.Join(disk, "raft")) {
				planted++
			}
		})
	}
	t.Logf("%d cuts, of which %d left a torn write; damage planted in %d seeds", seeds*cutsPerSeed, torn, planted)
	if seeds >= 20 && (torn == 0 || planted == 0) {
		t.Error("the seeds cover too little")
	}
}

// lastAck returns the index up to which the workload has promised to have all entries.
func lastAck(acks string) (index uint64) {
	for line := range strings.Lines(acks) {
		_, _ = fmt.Sscan(line, &index)
	}
	return index
}

// cutPower runs the workload on a copy of disk, and returns a directory with what a power loss left.
func cutPower(t *testing.T, rng *rand.Rand, disk string, released bool) (left, acks string) {
	workload := powerWorkload(t, "cuts")
	workload.Env = append(workload.Env, fmt.Sprintf("%s=%d %t %s", cutPlan, rng.Uint64(), released, disk))
	left = filepath.Join(t.TempDir(), "left")
	rng = rand.New(rand.NewPCG(rng.Uint64(), 0)) // background rotations change the order of syncs

	// Each crash point replaces the chosen one with a probability that is its share of the weight so far.
	total := 0
	var failure error
	workload.OnSync = func(crash *power.Crash) {
		if crash.Output == "" {
			return // the initial files are being copied
		}
		weight := 1
		isOpen := strings.Count(crash.Output, "\n") > 1
		if isOpen && strings.HasPrefix(crash.At, "before") && strings.HasSuffix(crash.At, ".wal") {
			weight = 15 // an append
		}
		total += weight
		if rng.IntN(total) < weight {
			acks = crash.Output
			failure = errors.Join(failure, os.RemoveAll(left), crash.Disk.Torn(left, rng))
		}
	}
	_, err := power.Run(workload)
	check(t, errors.Join(err, failure))
	return left, acks
}

// plantDamage restarts the stores, damages an entry in use, and verifies that the damage is found.
// It returns false if the log is empty.
func plantDamage(t *testing.T, rng *rand.Rand, dir string) bool {
	s, err := openStores(dir, powerSegment, Evidence{Name: "n1"}, nil)
	check(t, err)
	first, last, err := verifyEntries(s)
	var entry raft.Log
	if err == nil && last > 0 {
		err = s.Log.GetLog(first+rng.Uint64N(last-first+1), &entry)
	}
	check(t, errors.Join(err, s.Close()))
	if last == 0 {
		return false
	}

	path, offset := locate(t, dir, entry.Data)
	damage := []func([]byte, int) []byte{flipBit, zeroBlock, cut, nil}[rng.IntN(4)]
	if damage == nil {
		check(t, os.Remove(path))
	} else {
		rewrite(t, path, func(data []byte) []byte { return damage(data, offset+rng.IntN(len(entry.Data))) })
	}

	report, err := logcheck.Check(dir, Evidence{Name: "n1"})
	check(t, err)
	if len(report.Findings) == 0 || report.Repairable && entry.Index > report.Snapshot.Index {
		t.Errorf("entry %d of %d was damaged: got findings %q, repairable %t", entry.Index, last, report.Findings, report.Repairable)
	}
	return true
}

func verifyEntries(s *Stores) (first, last uint64, _ error) {
	first, err1 := s.Log.FirstIndex()
	last, err2 := s.Log.LastIndex()
	for index := max(first, 1); index <= last; index++ {
		var got raft.Log
		if err := s.Log.GetLog(index, &got); err != nil || !bytes.Equal(got.Data, powerEntry(index, int(got.Term)).Data) {
			return 0, 0, errors.Join(fmt.Errorf("entry %d is wrong", index), err)
		}
	}
	return first, last, errors.Join(err1, err2)
}

// cutsWork is the workload of TestPowerCutsRaiseNoAlarm.
func cutsWork(dir string, acks io.Writer) error {
	var seed uint64
	var released bool
	var initial string
	if _, err := fmt.Sscan(os.Getenv(cutPlan), &seed, &released, &initial); err != nil {
		return err
	}
	if err := copyDurably(initial, dir); err != nil {
		return err
	}
	fmt.Fprintln(acks, 0)

	open := func(dir string) (*Stores, error) { return openStores(dir, powerSegment, Evidence{Name: "n1"}, nil) }
	if released {
		open = openAsReleased
	}
	s, err := open(filepath.Join(dir, "raft"))
	if err != nil {
		return err
	}
	if _, _, err := verifyEntries(s); err != nil {
		return err
	}
	fmt.Fprintln(acks, 0)

	f := &randomFollower{Stores: s, rng: rand.New(rand.NewPCG(seed, 0)), acks: acks}
	for range stepsPerCut {
		if err := f.step(); err != nil {
			return err
		}
	}
	return s.Close()
}

func copyDurably(from, to string) error {
	return filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == from {
			return err
		}
		target := filepath.Join(to, strings.TrimPrefix(path, from))
		if entry.IsDir() {
			return errors.Join(os.Mkdir(target, 0o700), SyncDirs(filepath.Dir(target)))
		}
		data, err := os.ReadFile(path)
		return errors.Join(err, os.WriteFile(target, data, 0o600), SyncDirs(target, filepath.Dir(target)))
	})
}

// A randomFollower changes the stores as Raft does.
type randomFollower struct {
	*Stores
	rng  *rand.Rand
	acks io.Writer
}

func (f *randomFollower) step() error {
	first, err1 := f.Log.FirstIndex()
	last, err2 := f.Log.LastIndex()
	term, err3 := f.Stable.GetUint64(stableTerm)
	snapshots, err4 := f.Snapshots.List()
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return err
	}
	var snapshot uint64
	if len(snapshots) > 0 {
		snapshot = snapshots[0].Index
	}

	switch choice := f.rng.IntN(16); {
	case term == 0 || choice == 0:
		return vote(f.Stable, term+1)
	case 0 < last && last < snapshot: // the installation of a snapshot is not finished
		return f.Log.DeleteRange(first, last)
	case choice == 1:
		return saveSnapshot(f.Stores, max(last, snapshot)+5, term)
	case choice <= 3 && last > snapshot:
		return f.compact(first, snapshot+1+f.rng.Uint64N(last-snapshot))
	case choice <= 5 && last > snapshot:
		from := snapshot + 1 + f.rng.Uint64N(last-snapshot)
		fmt.Fprintln(f.acks, from-1)
		return errors.Join(f.Stable.SetUint64(stableTerm, term+1), f.Log.DeleteRange(from, last))
	default:
		return f.appendFrom(max(last, snapshot)+1, term)
	}
}

func (f *randomFollower) compact(first, index uint64) error {
	var entry raft.Log
	if err := f.Log.GetLog(index, &entry); err != nil {
		return err
	}
	if err := saveSnapshot(f.Stores, index, entry.Term); err != nil || index == first {
		return err
	}
	return f.Log.DeleteRange(first, index-1)
}

func (f *randomFollower) appendFrom(next, term uint64) error {
	var batch []*raft.Log
	for index := range 1 + f.rng.Uint64N(6) {
		batch = append(batch, powerEntry(next+index, int(term)))
	}
	if err := f.Log.StoreLogs(batch); err != nil {
		return err
	}
	fmt.Fprintln(f.acks, batch[len(batch)-1].Index)
	return nil
}

// openAsReleased opens the stores as releases up to 0.6.0 do: they keep no watermark, and leave the
// remains of torn writes in the file.
func openAsReleased(dir string) (*Stores, error) {
	logDir := filepath.Join(dir, "log")
	if err := errors.Join(os.MkdirAll(logDir, 0o700), os.MkdirAll(filepath.Join(dir, "snapshots"), 0o700), SyncDirs(filepath.Dir(dir), dir)); err != nil {
		return nil, err
	}
	report, err := logcheck.Check(dir, Evidence{})
	if err != nil {
		return nil, err
	}
	if err := dropTornSeal(logDir, report.Tail); err != nil {
		return nil, err
	}

	meta := &walMeta{tail: report.Tail, committing: new(sync.Mutex)}
	w, err := wal.Open(logDir, wal.WithSegmentSize(powerSegment), wal.WithLogger(newRaftLogger(discardLogger)), wal.WithMetaStore(meta))
	if err != nil {
		return nil, err
	}
	snapshots, err := openSnapFiles(dir, nil, discardLogger)
	return &Stores{Log: w, Stable: w, Snapshots: releasedSnapshots{snapshots}, Closer: w}, errors.Join(err, SyncDirs(logDir))
}

// dropTornSeal erases a torn write that the library would take for a seal. The releases copy the
// segment instead, with the same result.
func dropTornSeal(dir string, tail *logscan.Segment) error {
	if tail == nil || tail.IndexStart != 0 {
		return nil
	}
	w, err := segment.NewFiler(dir, walfs.New()).RecoverTail(types.SegmentInfo{ID: tail.ID, BaseIndex: tail.BaseIndex, Codec: wal.CodecBinaryV1})
	if err != nil {
		return err
	}
	defer w.Close()
	if sealed, _, err := w.Sealed(); !sealed {
		return err
	}
	return (&walStore{log: discardLogger}).settle(dir, tail)
}

type releasedSnapshots struct{ *snapFiles }

func (s releasedSnapshots) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, configIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.FileSnapshotStore.Create(version, index, term, c, configIndex, t)
	if err != nil {
		return nil, err
	}
	return sink, SyncDirs(filepath.Join(s.dir, sink.ID()+tmpSuffix))
}
