//go:build lab

package labtest

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror"
)

var (
	snapshotCount = flag.Int("snapshots", 3, "uninterrupted snapshots in TestSnapshotsOfPostgreSQL, at least 2")
	snapshotCuts  = flag.Int("snapshot-cuts", 4, "power cuts in TestSnapshotsOfPostgreSQL")
	snapshotSeed  = flag.Uint64("snapshot-seed", 0, "seed of TestSnapshotsOfPostgreSQL (default random)")
)

// A snapshotAction is what a round does.
type snapshotAction string

const (
	actionTake   snapshotAction = "snapshot"
	actionDelete snapshotAction = "deletion"
	actionRevert snapshotAction = "revert"
	actionNone   snapshotAction = "no command"
)

// A cutMoment is when the power fails in a round.
type cutMoment string

const (
	noCut       cutMoment = "no power cut"
	cutAtRandom cutMoment = "a power cut at a random moment"
	// A revert mostly waits for Pods, so a random moment would rarely be within its writes.
	cutInWrites cutMoment = "a power cut while blocks are written back"
)

type snapshotRound struct {
	action snapshotAction
	cut    cutMoment
}

// planRounds starts with each command and no power cut, which measures how long the commands take.
// The other rounds follow in random order.
func planRounds(random *rand.Rand, snapshots, cuts int) []snapshotRound {
	take := snapshotRound{actionTake, noCut}
	revert := snapshotRound{actionRevert, noCut}
	remove := snapshotRound{actionDelete, noCut}
	interrupted := []snapshotRound{
		{actionRevert, cutInWrites},
		{actionTake, cutAtRandom},
		{actionDelete, cutAtRandom},
		{actionRevert, cutAtRandom},
		{actionNone, cutAtRandom},
	}

	var rest []snapshotRound
	for range snapshots - 2 {
		rest = append(rest, take)
	}
	for range snapshots / 10 {
		rest = append(rest, revert, remove)
	}
	for i := range cuts {
		rest = append(rest, interrupted[i%len(interrupted)])
	}
	random.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })

	return append([]snapshotRound{take, take, revert, remove}, rest...)
}

// A listedSnapshot describes what a snapshot must contain.
type listedSnapshot struct {
	round    int          // the number in the file "round" of both volumes
	required []order      // acknowledged before the request, and not undone by an earlier revert
	stored   storedOrders // as first read, which must never change
	digest   string       // of the files from which stored was read
	// onBothNodes is false if a power cut may have kept the snapshot from one of the copies.
	onBothNodes bool
}

// A snapshotTrial runs the rounds. A command that a power cut interrupts may fail although it takes
// effect, so its outcome is determined from the list of snapshots and from the data.
type snapshotTrial struct {
	*twoVolumeShop
	random    *rand.Rand
	snapshots map[string]*listedSnapshot
	took      map[snapshotAction]time.Duration // the latest command without a power cut

	round int
	roles roles // at the start of the round
}

func TestSnapshotsOfPostgreSQL(t *testing.T) {
	seed := *snapshotSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("-snapshot-seed %d", seed)

	s := &snapshotTrial{
		twoVolumeShop: startLab(t, 3, "--disk", "8G").openTwoVolumeShop(),
		random:        rand.New(rand.NewPCG(seed, 0)),
		snapshots:     map[string]*listedSnapshot{},
		took:          map[snapshotAction]time.Duration{},
	}
	for _, r := range planRounds(s.random, *snapshotCount, *snapshotCuts) {
		s.play(r)
	}

	s.settle()
	s.inspect("the database", "")
	for _, name := range s.names() {
		s.recheck(name)
	}
	t.Logf("after %d rounds, %d snapshots are listed and intact", s.round, len(s.snapshots))
}

// recheck checks that a snapshot has not changed. The same files would pass the same checks, so it
// recovers them again only if the archives differ, for example in the order of their entries.
func (s *snapshotTrial) recheck(name string) {
	s.Helper()
	first := s.snapshots[name]
	files := s.readSnapshotFiles(name)
	if files.digest() == first.digest {
		return
	}

	s.Logf("the archives of snapshot %s have changed; recovering it again", name)
	if diff := first.stored.diff(s.inspectSnapshot(name, files)); diff != "" {
		s.Errorf("the orders in snapshot %s have changed (-first +now):\n%s", name, diff)
	}
}

func (s *snapshotTrial) names() []string { return slices.Sorted(maps.Keys(s.snapshots)) }

// revertTargets returns the snapshots that the primary has, whichever node that is.
func (s *snapshotTrial) revertTargets() []string {
	return slices.DeleteFunc(s.names(), func(name string) bool { return !s.snapshots[name].onBothNodes })
}

func (s *snapshotTrial) choose(names []string) string { return names[s.random.IntN(len(names))] }

// play runs one round. It starts by checking that no acknowledged order is missing.
func (s *snapshotTrial) play(r snapshotRound) {
	s.Helper()
	if r.action != actionTake && len(s.revertTargets()) == 0 {
		s.play(snapshotRound{actionTake, noCut})
	}

	s.round++
	s.settle()
	s.roles.primary, s.roles.mirror = s.awaitMirrors()
	s.roles.leader = s.awaitCluster()
	s.inDatabasePod(fmt.Sprintf("echo %d | tee /data/round /wal/round; sync /data/round /data /wal/round /wal", s.round))
	s.Logf("%s round %d: %s and %s, with %+v", time.Now().Format(time.TimeOnly), s.round, r.action, r.cut, s.roles)

	switch r.action {
	case actionTake:
		s.take(r)
	case actionDelete:
		s.remove(r)
	case actionRevert:
		s.revert(r)
	case actionNone:
		s.cutWithoutCommand()
	}

	for _, v := range s.volumes {
		s.awaitSnapshots(v.claim, s.names()...)
	}
}

func (s *snapshotTrial) take(r snapshotRound) {
	s.Helper()
	name := fmt.Sprint("round-", s.round)
	required := s.acknowledged()
	succeeded := s.run(r, "volume", "snapshot", "data", "--name", name)
	ended := time.Now()
	if !succeeded && !slices.Contains(s.listed(), name) {
		return
	}

	s.awaitOrders()
	stored := s.adopt(name, required, r)
	for _, o := range s.acknowledged() {
		if o.sent.After(ended) && stored.has(o) {
			s.Fatalf("snapshot %s has order %d, which was sent %v after the snapshot", name, o.number, o.sent.Sub(ended))
		}
	}
}

// adopt checks a snapshot that was created in this round, and records it.
func (s *snapshotTrial) adopt(name string, required []order, r snapshotRound) storedOrders {
	s.Helper()
	files := s.readSnapshotFiles(name)
	stored := s.inspectSnapshot(name, files)
	for _, o := range required {
		if !stored.has(o) {
			s.Fatalf("snapshot %s lacks order %d, which node %s acknowledged at %s", name, o.number, o.node, o.acked.Format(time.StampMilli))
		}
	}

	s.snapshots[name] = &listedSnapshot{round: s.round, required: required, stored: stored, digest: files.digest(), onBothNodes: r.cut == noCut}
	return stored
}

func (s *snapshotTrial) remove(r snapshotRound) {
	s.Helper()
	name := s.choose(s.names())
	if s.run(r, "volume", "snapshot", "data", "--delete", name) || !slices.Contains(s.listed(), name) {
		delete(s.snapshots, name)
	}
}

// revert lets no client reach the restarted server until its data has been examined. All orders
// that are acknowledged meanwhile therefore belong to the state before the revert.
func (s *snapshotTrial) revert(r snapshotRound) {
	s.Helper()
	name := s.choose(s.revertTargets())
	target := s.snapshots[name]
	s.noReconnect.Store(true)
	defer s.noReconnect.Store(false)
	succeeded := s.run(r, revertArgs("data", name)...)

	rounds := strings.Fields(s.inDatabasePod("cat /data/round /wal/round"))
	bothHave := func(round int) bool { return slices.Equal(rounds, []string{fmt.Sprint(round), fmt.Sprint(round)}) }
	reverted := bothHave(target.round)
	unchanged := bothHave(s.round) && !succeeded
	if !reverted && !unchanged {
		s.Fatalf("in round %d, a revert to round %d (success: %t) left the volumes at the rounds %q", s.round, target.round, succeeded, rounds)
	}
	s.Logf("the volumes have the data of round %s", rounds[0])

	before := s.acknowledged()
	stored := s.inspect("the database", "")
	if reverted {
		if diff := target.stored.diff(stored); diff != "" {
			s.Fatalf("the orders differ from those in snapshot %s (-snapshot +database):\n%s", name, diff)
		}
		s.rewind(target.required)
	}

	setAside := without(s.listed(), s.names())
	if reverted && len(setAside) == 0 {
		s.Fatal("no snapshot has the data from before the revert")
	}
	for _, name := range setAside {
		s.adopt(name, before, r)
	}
}

func (s *snapshotTrial) cutWithoutCommand() {
	s.Helper()
	fault := powerCuts[s.random.IntN(len(powerCuts))]
	s.Log(fault.name)
	fault.inject(s.webShop, s.roles)
	if !fault.outage {
		s.awaitOrders()
		s.verify()
	}
	s.lab.lab("heal")
}

// run runs the round's command with its power cut, and reports whether the command succeeded. When
// it returns, all nodes are running and the operation has ended.
func (s *snapshotTrial) run(r snapshotRound, args ...string) (succeeded bool) {
	s.Helper()
	if r.cut == noCut {
		start := time.Now()
		s.show(args...)
		s.took[r.action] = time.Since(start)
		return true
	}

	var got result
	exited := make(chan struct{})
	start := time.Now()
	go func() {
		defer close(exited)
		got = s.try(args...)
	}()

	s.awaitMoment(r, exited)
	s.cutAndRestorePower(fmt.Sprintf("a %s started %v ago", r.action, time.Since(start).Round(time.Millisecond)))

	select {
	case <-exited:
	case <-time.After(3 * mirrorTimeout):
		s.Fatalf("skein %s does not exit", strings.Join(args, " "))
	}
	s.Logf("$ skein %s\n%s%sexit code %d", strings.Join(args, " "), got.out, got.err, got.code)

	s.awaitCluster()
	s.awaitMirrors()
	s.awaitNoOperation()
	return got.code == 0
}

// awaitMoment waits until it is time for the round's power cut.
func (s *snapshotTrial) awaitMoment(r snapshotRound, exited <-chan struct{}) {
	s.Helper()
	if r.cut == cutAtRandom {
		window := s.took[r.action]
		if r.action == actionDelete { // the nodes merge undo files after the command has exited
			window *= 3
		}
		time.Sleep(time.Duration(s.random.Float64() * float64(window)))
		return
	}

	for !slices.ContainsFunc(s.volumes, func(v mirrored) bool { return v.isReverting(s.roles.primary) }) {
		select {
		case <-exited:
			s.Log("the command exited before a copy was seen reverting")
			return
		case <-time.After(2 * time.Millisecond):
		}
	}
}

// isReverting reports whether a node's copy may hold a mixture of two states.
func (v mirrored) isReverting(node string) bool {
	meta, err := mirror.ReadMeta(mirror.Dir(v.copyDir(node)))
	return err == nil && len(meta.Reverting) > 0
}

// cutAndRestorePower powers random nodes off and on. If only the primary fails, it stays off until
// the mirror has taken over.
func (s *snapshotTrial) cutAndRestorePower(why string) {
	s.Helper()
	primary := s.roles.primary
	secondary := s.roles.mirror
	choices := [][]string{{primary}, {primary}, {secondary}, {s.roles.leader}, {primary, secondary, s.other(primary, secondary)}}
	victims := choices[s.random.IntN(len(choices))]
	s.killUnpredicted(why, victims...)

	if slices.Equal(victims, []string{primary}) {
		for _, v := range s.volumes {
			s.await(mirrorTimeout, v.claim+" to fail over", func() string {
				if record := v.record(secondary); record.PrimaryNode() != secondary || record.Term == "" {
					return fmt.Sprintf("%+v", record)
				}
				return ""
			})
		}
	}

	time.Sleep(time.Duration(s.random.Float64() * float64(3*time.Second)))
	s.lab.lab("heal")
}

// barrierSnapshot is the temporary snapshot of awaitNoOperation.
const barrierSnapshot = "barrier"

// awaitNoOperation waits until the volumes take a snapshot, which they do only after an earlier
// snapshot or revert has ended.
func (s *snapshotTrial) awaitNoOperation() {
	s.Helper()
	s.await(mirrorTimeout, "the volumes to take a snapshot again", func() string {
		taken := s.try("volume", "snapshot", "data", "--name", barrierSnapshot)
		deleted := s.try("volume", "snapshot", "data", "--delete", barrierSnapshot) // a failed command may have left it
		return cmpOr(taken.failure(), deleted.failure())
	})
}

// listed waits until both claims list the same snapshots, and returns them.
func (s *snapshotTrial) listed() (names []string) {
	s.Helper()
	s.await(mirrorTimeout, "both claims to list the same snapshots", func() string {
		data, dataFailure := s.listSnapshots("data")
		wal, walFailure := s.listSnapshots("wal")
		if dataFailure+walFailure != "" || !slices.Equal(data, wal) || slices.Contains(data, barrierSnapshot) {
			return fmt.Sprintf("data has %q, and wal has %q; %s%s", data, wal, dataFailure, walFailure)
		}
		names = data
		return ""
	})
	return names
}
