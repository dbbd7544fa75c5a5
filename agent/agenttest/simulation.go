package agenttest

import (
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/consensus"
)

// checkInterval is how often the invariants are checked.
const checkInterval = 200 * time.Millisecond

// A scenario describes one simulation: first the trials, then random faults.
type scenario struct {
	seed   uint64
	trials []trial
	faults int
}

// A trial is a scripted fault with a known outcome. It starts with a healthy cluster and leaves the
// cluster healthy, unless a check fails.
type trial func(c *Cluster, random *rand.Rand, work *users)

func fullScenario(seed uint64) scenario {
	return scenario{seed: seed, faults: 20, trials: []trial{
		func(c *Cluster, _ *rand.Rand, _ *users) { c.advance(5*time.Second, noNodeLost, c.noNodeSuspect()) },
		func(c *Cluster, _ *rand.Rand, work *users) { c.contend(work) },
		(*Cluster).rollBackBadVersion,
		func(c *Cluster, r *rand.Rand, _ *users) { c.withoutDrains(func() { c.cutFollowerLink(r) }) },
		func(c *Cluster, r *rand.Rand, _ *users) { c.briefPartition(r) },
		// This must run before handOver. A node that looks for a new leader learns about all
		// voters, and that would hide bugs.
		func(c *Cluster, r *rand.Rand, _ *users) { c.replaceVoter(r) },
		func(c *Cluster, _ *rand.Rand, work *users) { c.handOver(work) },
		func(c *Cluster, r *rand.Rand, _ *users) {
			c.withoutDrains(func() {
				c.uncordonAll() // otherwise Pods cannot be rescheduled
				c.strand(r)
			})
		},
		func(c *Cluster, r *rand.Rand, _ *users) { c.interruptMove(r) },
		func(c *Cluster, r *rand.Rand, _ *users) { c.failOver(r) },
		func(c *Cluster, r *rand.Rand, _ *users) { c.withoutDrains(func() { c.reinstall(r) }) },
		func(c *Cluster, _ *rand.Rand, _ *users) { c.damageBackup(drawBackupFault(seed)) },
		func(c *Cluster, _ *rand.Rand, _ *users) { c.drawVoterCut(seed) },
		// This must be last. The other trials expect only directory volumes.
		func(c *Cluster, _ *rand.Rand, _ *users) { c.withoutDrains(c.failOverMirror) },
	}}
}

// simulate runs a scenario and returns its failures and its trace.
//
// A violation ends the run at once. A missed deadline ends only the trials and faults, because
// their checks assume a healthy cluster and would report its consequences as violations. The
// invariants, the final state and the history are still checked, so a missed deadline cannot hide a
// violation there.
func simulate(t *testing.T, s scenario) ([]failure, *trace) {
	t.Helper()
	seed := s.seed
	var work *users
	var c *Cluster
	dog := startWatchdog(t.Name(), filepath.Join(t.ArtifactDir(), "stuck.trace"), stuckAfter)
	defer dog.stop()
	synctest.Test(t, func(t *testing.T) {
		dst := awaitDSTChange(seed)
		random := rand.New(rand.NewPCG(seed, 0))
		size := []int{3, 3, 3, 3, 3, 4, 5, 5, 5, 7}[random.IntN(10)]
		c = formCluster(t, seed, size, max(3, size-random.IntN(size/2)))
		dog.events.Store(c.trace)
		if len(c.failed()) == 0 {
			c.autoFailover = seed%4 == 0
			c.dst = dst
			c.addWebhook(time.Second)
			work = c.startUsers(seed)
			c.runScenario(s, random, work)
			if !c.violated() {
				c.checkRecovery(work)
			}
			work.end()
		}
		t.Logf("%d nodes, %s of virtual time", size, time.Since(c.trace.start).Round(time.Second))
		t.Logf("%d notifications", len(c.webhook.received()))
		c.trace.add("CHECK", "peak write rate: %.0f entries per second", c.peakWriteRate)
		c.Stop()
	})
	if work != nil {
		if err := work.history.check(); err != nil {
			c.fail("%v", err)
		}
	}
	return c.failed(), c.trace
}

// runScenario runs the trials and injects the faults, until a check fails.
func (c *Cluster) runScenario(s scenario, random *rand.Rand, work *users) {
	for _, trial := range s.trials {
		if len(c.failed()) > 0 {
			return
		}
		trial(c, random, work)
	}
	c.trialsDone.Store(true)
	for range s.faults {
		if len(c.failed()) > 0 {
			return
		}
		c.injectFault(random)
		c.advance(time.Duration(100+random.IntN(5000)) * time.Millisecond)
	}
}

// cutFollowerLink cuts the link between two followers. All other nodes still reach both followers,
// so neither may be marked lost. With enough observers, neither may even become suspect.
func (c *Cluster) cutFollowerLink(random *rand.Rand) {
	lead := c.leader()
	if lead == nil {
		return
	}
	others := slices.DeleteFunc(c.up(), func(m *Machine) bool { return m == lead })
	random.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	c.trace.add("FATE", "cut only the link between %s and %s", others[0].Name, others[1].Name)
	c.net.Cut(others[0].addr.Addr(), others[1].addr.Addr())
	extra := []check{noNodeLost}
	if len(c.up()) >= 4 {
		extra = append(extra, c.noNodeSuspect())
	}
	c.advance(6*time.Second, extra...)
	c.heal()
	c.advance(2 * time.Second)
	c.restartFollower()
}

// rebootTime is the duration of a quick reboot. The leader takes one second to consider a voter dead.
const rebootTime = 2800 * time.Millisecond

// restartFollower briefly takes down a follower, twice. After an agent restart, as in an upgrade,
// the node must keep its Pods and remain a voter. After a quick reboot, it must remain a voter.
func (c *Cluster) restartFollower() {
	if m := c.follower(); m != nil {
		c.Kill(m)
		c.advance(2*time.Second, noNodeLost)
		c.Start(m)
		c.advance(3*time.Second, noNodeLost)
		c.checkStillVoter(m)
	}
	if m := c.follower(); m != nil {
		c.PowerOff(m)
		c.advance(rebootTime)
		c.Start(m)
		c.advance(3 * time.Second)
		c.checkStillVoter(m)
	}
}

// follower returns a voter that is not the leader, or nil if there is no leader.
func (c *Cluster) follower() *Machine {
	for _, m := range c.machines {
		if m != c.leader() && c.isVoter(m) {
			return m
		}
	}
	return nil
}

func (c *Cluster) checkStillVoter(m *Machine) {
	if c.leader() != nil && !c.isVoter(m) {
		c.fail("%s is no longer a voter after a brief outage", m.Name)
	}
}

// isVoter reports whether m is a voter according to the leader.
func (c *Cluster) isVoter(m *Machine) bool {
	lead := c.leader()
	if lead == nil {
		return false
	}
	members, _, err := lead.proc.current().Consensus().Members()
	return err == nil && slices.Contains(members, consensus.Member{Name: m.Name, Voter: true})
}

// advance advances virtual time by d and checks the invariants. It returns early only after a
// violation.
func (c *Cluster) advance(d time.Duration, more ...check) {
	if c.statefulChecks == nil {
		c.statefulChecks = []check{budgetRespected(guarded, guardedMinAvailable), budgetRespected(crowded, crowdedMinAvailable), scalesByLoad(), podsKeepVolumes(), writeRateBounded(), firesOnce(), withinQuota(), nominatedPodsAreBound(), notifiesOnce(), tracePublished()}
	}
	more = append(more, c.statefulChecks...)
	for end := time.Now().Add(d); time.Now().Before(end) && !c.violated(); {
		time.Sleep(min(checkInterval, time.Until(end)))
		c.restartFailedAgents()
		synctest.Wait() // the checks read several nodes, which must not change meanwhile
		c.run(checks)
		c.run(more)
	}
}

// checkRecovery ends all faults and checks the final state.
func (c *Cluster) checkRecovery(work *users) {
	c.restore()
	c.advance(10 * time.Second)
	work.stopWork()
	c.load.Load().holdSteady()
	if !c.converges("the API responds", func() string { return c.serves(c.machines[0]) }) {
		return
	}
	c.uncordonAll()
	c.applyStatefulSet(9) // the last applied version may be bad
	c.converges("the replica count matches the load", c.scaledSettled)
	c.converges("the cluster is healthy", c.settled)
	c.converges("status matches the volumes on disk", c.statusIsTruthful)
	c.converges("the mirrored volume is in sync", c.mirrorsInSync)
	c.converges("the CronJobs have run", c.cronSettled)
	c.converges("no bad version runs", c.onlyGoodVersionsRun)
	c.converges("the watcher has every change", func() string { return c.watchSettled(work.watched) })
	c.converges("the voters' stores are equal", c.storesAgree)
	c.converges("the backups can be restored", c.backupsAreTruthful)
	c.converges("each open incident is recorded", c.incidentsAreRecorded)
	c.checkScalingStable()
	c.excludeNode()
}
