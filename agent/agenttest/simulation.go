package agenttest

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/consensus"
)

const (
	// lookEvery is how often the invariants are checked meanwhile.
	lookEvery = 200 * time.Millisecond
	// stuckAfter is when a simulation is given up that tells of nothing new: its clock
	// stands. It is real time, and long for a busy machine, too.
	stuckAfter = 5 * time.Minute
)

// A scenario is what one simulation does: first the trials, then random faults.
type scenario struct {
	seed   uint64
	trials []trial
	faults int
}

// A trial starts with a healthy cluster and leaves it healthy, unless a check fails.
type trial func(c *Cluster, random *rand.Rand, work *users)

func fullScenario(seed uint64) scenario {
	return scenario{seed: seed, faults: 20, trials: []trial{
		func(c *Cluster, _ *rand.Rand, _ *users) { c.pass(5*time.Second, nobodyLost, c.nobodySuspect()) },
		func(c *Cluster, _ *rand.Rand, work *users) { c.contend(work) },
		(*Cluster).release,
		func(c *Cluster, r *rand.Rand, _ *users) { c.withoutDrains(func() { c.annoy(r) }) },
		func(c *Cluster, r *rand.Rand, _ *users) { c.blink(r) },
		// Before handOver: a node that looks for a new leader learns all voters, which hides bugs.
		func(c *Cluster, r *rand.Rand, _ *users) { c.replaceOne(r) },
		func(c *Cluster, _ *rand.Rand, work *users) { c.handOver(work) },
		func(c *Cluster, r *rand.Rand, _ *users) {
			c.withoutDrains(func() {
				c.uncordonAll() // or nothing can run elsewhere
				c.strand(r)
			})
		},
		func(c *Cluster, r *rand.Rand, _ *users) { c.interrupt(r) },
		func(c *Cluster, r *rand.Rand, _ *users) { c.failOver(r) },
		func(c *Cluster, r *rand.Rand, _ *users) { c.withoutDrains(func() { c.reinstall(r) }) },
		func(c *Cluster, _ *rand.Rand, _ *users) { c.damageBackup(drawBackupFault(seed)) },
	}}
}

// simulate runs a scenario and returns its failures and its trace.
//
// A violation ends the run at once. A missed deadline ends only the trials and faults, whose checks
// assume a healthy cluster and would report consequences of the miss as violations. The invariants,
// the final state and the history are still checked, so a miss cannot hide a violation of those.
func simulate(t *testing.T, s scenario) ([]failure, *trace) {
	t.Helper()
	seed := s.seed
	var work *users
	var c *Cluster
	var running atomic.Pointer[trace]
	ended := make(chan struct{})
	defer close(ended)
	go giveUpWhenStuck(&running, ended, func(events *trace) {
		path := filepath.Join(t.ArtifactDir(), "stuck.trace")
		panic(fmt.Sprintf("seed %d does not go on; its events are in %s (%v)", seed, path, events.save(path)))
	})
	synctest.Test(t, func(t *testing.T) {
		night := awaitNight(seed)
		random := rand.New(rand.NewPCG(seed, 0))
		size := []int{3, 3, 3, 3, 3, 4, 5, 5, 5, 7}[random.IntN(10)]
		c = formCluster(t, seed, size, max(3, size-random.IntN(size/2)))
		running.Store(c.trace)
		if len(c.failed()) == 0 {
			c.itself, c.night = seed%4 == 0, night
			work = c.begin(seed)
			c.suffer(s, random, work)
			if !c.violated() {
				c.recover(work)
			}
			work.end()
		}
		t.Logf("%d nodes, %s of virtual time", size, time.Since(c.trace.begun).Round(time.Second))
		c.trace.add("CHECK", "at most %.0f entries a second", c.mostWritten)
		c.Stop()
	})
	if work != nil {
		if err := work.history.check(); err != nil {
			c.fail("%v", err)
		}
	}
	return c.failed(), c.trace
}

// giveUpWhenStuck calls giveUp once a simulation has told of nothing for stuckAfter.
func giveUpWhenStuck(running *atomic.Pointer[trace], ended <-chan struct{}, giveUp func(*trace)) {
	look := time.NewTicker(stuckAfter)
	defer look.Stop()
	for before := 0; ; {
		select {
		case <-ended:
			return
		case <-look.C:
		}
		events := running.Load()
		if events == nil {
			continue
		}
		if now := events.size(); now > before {
			before = now
			continue
		}
		giveUp(events)
		return
	}
}

// suffer runs the trials and injects the faults, until a check fails.
func (c *Cluster) suffer(s scenario, random *rand.Rand, work *users) {
	for _, trial := range s.trials {
		if len(c.failed()) > 0 {
			return
		}
		trial(c, random, work)
	}
	c.tried.Store(true)
	for range s.faults {
		if len(c.failed()) > 0 {
			return
		}
		c.strike(random)
		c.pass(time.Duration(100+random.IntN(5000)) * time.Millisecond)
	}
}

// annoy cuts the link between two machines of which neither leads: all others
// reach both, so nobody may be lost, and where there are enough observers nobody
// even suspect.
func (c *Cluster) annoy(random *rand.Rand) {
	lead := c.leader()
	if lead == nil {
		return
	}
	others := slices.DeleteFunc(c.present(), func(m *Machine) bool { return m == lead })
	random.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	c.trace.add("FATE", "cut %s from %s alone", others[0].Name, others[1].Name)
	c.net.Cut(others[0].addr.Addr(), others[1].addr.Addr())
	looks := []check{nobodyLost}
	if len(c.present()) >= 4 {
		looks = append(looks, c.nobodySuspect())
	}
	c.pass(6*time.Second, looks...)
	c.heal()
	c.pass(2 * time.Second)
	c.restartOne()
}

// rebootTime is what a quick reboot takes. The leader counts a voter for dead only after a
// second, and looks a second later whether another is to vote.
const rebootTime = 2800 * time.Millisecond

// restartOne lets a voter that does not lead be away for a moment: its agent, as
// long as an upgrade takes, which costs it neither its Pods nor its vote; then
// its machine, as long as a quick reboot takes, which costs it no vote.
func (c *Cluster) restartOne() {
	if m := c.follower(); m != nil {
		c.Kill(m)
		c.pass(2*time.Second, nobodyLost)
		c.Start(m)
		c.pass(3*time.Second, nobodyLost)
		c.mustVote(m)
	}
	if m := c.follower(); m != nil {
		c.PowerOff(m)
		c.pass(rebootTime)
		c.Start(m)
		c.pass(3 * time.Second)
		c.mustVote(m)
	}
}

// follower is a voter that does not lead; nil while nobody leads.
func (c *Cluster) follower() *Machine {
	for _, m := range c.machines {
		if m != c.leader() && c.votes(m) {
			return m
		}
	}
	return nil
}

func (c *Cluster) mustVote(m *Machine) {
	if c.leader() != nil && !c.votes(m) {
		c.fail("%s was away for a moment, and has lost its vote", m.Name)
	}
}

// votes tells whether the leader counts a machine among the voters.
func (c *Cluster) votes(m *Machine) bool {
	lead := c.leader()
	if lead == nil {
		return false
	}
	members, _, err := lead.run.current().Consensus().Members()
	return err == nil && slices.Contains(members, consensus.Member{Name: m.Name, Voter: true})
}

// pass advances time and checks the invariants. It returns early only after a violation.
func (c *Cluster) pass(d time.Duration, more ...check) {
	if c.kept == nil {
		c.kept = []check{budgetKept(guarded, guardedLeast), budgetKept(crowded, crowdedLeast), scalesByLoad(), dataStays(), restful(), firesOnce(), withinQuota(), roomIsTaken()}
	}
	more = append(more, c.kept...)
	for end := time.Now().Add(d); time.Now().Before(end) && !c.violated(); {
		time.Sleep(min(lookEvery, time.Until(end)))
		c.revive()
		synctest.Wait() // the checks read several nodes, which must not change meanwhile
		c.run(checks)
		c.run(more)
	}
}

// recover ends all faults and checks the final state.
func (c *Cluster) recover(work *users) {
	c.restore()
	c.pass(10 * time.Second)
	work.stopWork()
	c.load.Load().rest()
	if !c.converges("the API answers", func() string { return c.serves(c.machines[0]) }) {
		return
	}
	c.uncordonAll()
	c.askForStateful(9) // whatever was asked for last may be bad
	c.converges("the replicas fit the load", c.scaledSettled)
	c.converges("all is well", c.settled)
	c.converges("status is truthful", c.statusIsTruthful)
	c.converges("the CronJobs have run", c.cronSettled)
	c.converges("no bad version runs", c.onlyGood)
	c.converges("the watcher has every change", func() string { return c.watchSettled(work.watched) })
	c.converges("the voters' stores are equal", c.copiesAgree)
	c.converges("the backups can be restored", c.backupsAreTruthful)
	c.scalingRests()
	c.reserveOne()
}
