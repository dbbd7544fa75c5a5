package mirror_test

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/mirrortest"
)

const (
	mib        = 1 << 20
	sectorSize = mirrortest.SectorSize
	volumeID   = "volume"
)

var eventsFlag = flag.Bool("events", false, "print the faults, the records and the nodes' logs")

// A cluster is four nodes and a fake leader around one volume. The test's goroutine injects faults.
// Methods do not hold mu while they call a Copy, because the Copy calls back.
type cluster struct {
	t       *testing.T
	ctx     context.Context
	tasks   sync.WaitGroup
	started time.Time
	network *mirrortest.Network
	nodes   []*node
	// These are those of the options.
	snapshots       bool
	keepOverwritten bool
	thin            bool
	failOverFull    bool
	verify          bool

	// Only the test's goroutine uses these fields.
	probes    int
	holdCount int
	latent    *latentDamage

	unverified    atomic.Bool // verifyOften pauses
	keepSnapshots atomic.Bool // the audits delete none
	revertPlanned atomic.Bool // as in RoomPolicy.Reverting

	mu     sync.Mutex
	rand   *rand.Rand
	leader leader
	model  model
	pace   time.Duration // between the operations of each writer; 0 stops them
	harmed []int64       // the offsets that the test has damaged on any copy
}

// The mutable fields of a node are guarded by the cluster's mutex.
type node struct {
	name    string
	disk    *mirrortest.Disk
	limiter mirror.Limiter

	process  *process // nil while the node is down
	paused   bool
	isolated bool // from the leader
	// restored is true while the disk is rolled back, which the copy cannot detect by itself.
	restored bool
	// mayReportRestored is true from a rollback until the copy no longer reports it.
	mayReportRestored bool
	// damaged is true while the image has a difference that only a scrub can find.
	damaged bool

	safeResync atomic.Bool
	listed     map[string]bool // the snapshots that the node must have
	// mayLoseSnapshots is true once the disk has been full or has lost data.
	mayLoseSnapshots bool
	// oldProcess makes the node's next process answer as a mirror of release 0.6.0.
	oldProcess bool
}

type process struct {
	copy *mirror.Copy
	stop context.CancelFunc
	done chan struct{} // closed when the copy has stopped
}

type options struct {
	seed   uint64
	copies int   // 2 by default
	size   int64 // 32 MiB by default
	pace   time.Duration
	// snapshots makes the writers take snapshots, and each node check and delete them.
	snapshots       bool
	safeResync      bool
	keepOverwritten bool
	thin            bool
	failOverFull    bool // the leader replaces a primary that is Full
	// verify makes each node verify its copy often, and any false alarm a failure. The writers then leave
	// the first region to the probes.
	verify bool
}

// run runs a test in virtual time. The nodes have just been started.
func run(t *testing.T, o options, test func(c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		c := &cluster{t: t, ctx: ctx, started: time.Now(), network: mirrortest.NewNetwork(), rand: rand.New(rand.NewPCG(o.seed, 1)), pace: o.pace}
		c.snapshots = o.snapshots
		c.keepOverwritten = o.keepOverwritten
		c.thin = o.thin
		c.verify = o.verify
		c.failOverFull = o.failOverFull
		c.model.init()
		c.network.SetSpeed(500*time.Microsecond, 0)
		var members []mirrorstate.Member
		for i := range 4 {
			n := &node{name: fmt.Sprint("n", i+1), disk: mirrortest.NewDisk(4*o.seed + uint64(i)), limiter: mirror.NewLimiter()}
			n.disk.SetLatency(2 * time.Millisecond)
			n.safeResync.Store(o.safeResync)
			c.nodes = append(c.nodes, n)
			if i < max(2, o.copies) {
				members = append(members, mirrorstate.Member{Image: n.name + "-0", Node: n.name})
			}
		}
		c.leader.record = mirrorstate.New(0, max(32*mib, o.size), members...)
		c.leader.record.Thin = o.thin
		defer func() {
			cancel()
			for _, n := range c.nodes {
				c.powerOff(n)
			}
			c.tasks.Wait()
			time.Sleep(time.Minute) // after this, synctest reports any goroutine that remains
		}()
		for _, n := range c.nodes {
			c.boot(n)
		}
		c.tasks.Go(c.lead)
		test(c)
	})
}

// scenario runs a test on a healthy volume. Afterwards the volume must recover unattended.
func scenario(t *testing.T, o options, test func(c *cluster)) {
	t.Helper()
	run(t, o, func(c *cluster) {
		c.awaitHealthy()
		c.sleep(3 * time.Second)
		test(c)
		c.finish()
	})
}

func (c *cluster) now() time.Duration { return time.Since(c.started) }

func (c *cluster) tracef(format string, args ...any) {
	if *eventsFlag {
		c.t.Logf("%9.3f %s", c.now().Seconds(), fmt.Sprintf(format, args...))
	}
}

func (c *cluster) locked(apply func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	apply()
}

func (c *cluster) intN(n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rand.IntN(n)
}

func (c *cluster) upTo(d time.Duration) time.Duration { return time.Duration(c.intN(int(d))) }

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// sleep lets time pass, and ends the test if a check has failed.
func (c *cluster) sleep(d time.Duration) {
	time.Sleep(d)
	if c.t.Failed() {
		c.t.FailNow()
	}
}

// await returns how long it took for done to become true.
func (c *cluster) await(limit time.Duration, what string, done func() bool) time.Duration {
	c.t.Helper()
	start := time.Now()
	for !done() {
		if time.Since(start) > limit {
			for _, n := range c.nodes {
				c.t.Logf("%s: %+v", n.name, c.status(n))
			}
			c.t.Fatalf("violation: waited %v for %s; the record is %+v", limit, what, c.record())
		}
		c.sleep(min(limit/50, 200*time.Millisecond))
	}
	return time.Since(start)
}

func (c *cluster) node(name string) *node {
	return c.nodes[slices.IndexFunc(c.nodes, func(n *node) bool { return n.name == name })]
}

func (c *cluster) primary() *node { return c.node(c.record().PrimaryNode()) }

func (c *cluster) inSync(n *node) bool { return c.record().On(n.name).InSync }

// copyOn returns nil if the node is down.
func (c *cluster) copyOn(n *node) *mirror.Copy {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n.process == nil {
		return nil
	}
	return n.process.copy
}

func (c *cluster) status(n *node) mirrorstate.Status {
	if cp := c.copyOn(n); cp != nil {
		return cp.Status()
	}
	return mirrorstate.Status{}
}

// device returns the device of the recorded primary, or nil.
func (c *cluster) device() *mirror.Device {
	if cp := c.copyOn(c.primary()); cp != nil {
		return cp.Device()
	}
	return nil
}

// boot starts a node unless it is running. Its first record may be an old one.
func (c *cluster) boot(n *node) {
	if c.copyOn(n) != nil {
		return
	}
	c.tracef("boot %s", n.name)
	ctx, stop := context.WithCancel(c.ctx)
	p := &process{stop: stop, done: make(chan struct{})}
	changed := notify.New()
	log := slog.New(slog.DiscardHandler)
	if *eventsFlag {
		log = slog.New(slog.NewTextHandler(c.t.Output(), nil)).With("on", n.name)
	}
	record := c.record()
	if meta, _ := mirror.ReadMeta(n.disk.Mount()); meta.Record.Revision > 0 && c.intN(2) == 0 {
		record = meta.Record
	}
	var old bool
	c.locked(func() { old = n.oldProcess })
	p.copy = mirror.New(mirror.Config{
		Volume: volumeID, Node: n.name, Disk: n.disk.Mount(), Changed: changed.Notify, Now: c.now, Limiter: n.limiter, Logger: log,
		SafeResync: n.safeResync.Load,
		Policy: func() mirrorstate.RoomPolicy {
			return mirrorstate.RoomPolicy{Limited: c.thin, Reverting: c.revertPlanned.Load()}
		},
		KeepOverwritten: func() bool { return c.keepOverwritten },
		Dial: func(ctx context.Context, to string) (net.Conn, error) {
			return c.network.Dial(ctx, n.name, to)
		},
		Propose: func(ctx context.Context, proposal mirrorstate.Proposal) (mirrorstate.Record, error) {
			return c.propose(ctx, n, proposal)
		},
		Lease: func(epoch uint64, until time.Duration) error {
			c.whilePaused(ctx, n)
			c.setLease(n, p, epoch, until)
			return nil
		},
	}, record)
	c.locked(func() { n.process = p })
	c.network.Listen(n.name, func(conn net.Conn, from string) {
		defer conn.Close()
		if old {
			conn = oldConn{conn}
		}
		if h, err := mirror.ReadHello(conn); err == nil {
			p.copy.Serve(conn, from, h)
		}
	})
	c.tasks.Go(func() {
		p.copy.Run(ctx)
		close(p.done)
	})
	if c.verify {
		c.tasks.Go(func() { c.verifyOften(ctx, p) })
	}
	if c.snapshots {
		c.tasks.Go(func() { c.audit(ctx, n, p) })
	}
	c.tasks.Go(func() {
		for attached := uint64(0); ctx.Err() == nil; {
			if c.verify {
				c.checkAlarms(n, p.copy.Status())
			}
			if d := p.copy.Device(); d != nil && d.Epoch() != attached {
				attached = d.Epoch()
				c.tasks.Go(func() { c.attach(ctx, n, p, d) })
			}
			select {
			case <-ctx.Done():
			case <-changed.C():
			}
		}
	})
}

// An oldConn makes a mirror's welcome that of release 0.6.0.
type oldConn struct{ net.Conn }

func (c oldConn) Write(p []byte) (int, error) {
	return c.Conn.Write(bytes.Replace(p, []byte(`"verifies":`), []byte(`"obscured":`), 1))
}

func (c *cluster) whilePaused(ctx context.Context, n *node) {
	for paused := true; paused; {
		c.locked(func() { paused = n.paused })
		paused = paused && sleep(ctx, 100*time.Millisecond)
	}
}

func (c *cluster) stop(n *node, disk func(), network func(string)) {
	c.pause(n, false)
	var p *process
	c.locked(func() {
		p = n.process
		n.process = nil
	})
	network(n.name)
	if p != nil {
		p.stop()
	}
	disk()
}

func (c *cluster) powerOff(n *node) {
	c.tracef("power off %s", n.name)
	c.stop(n, n.disk.PowerOff, c.network.PowerOff)
}

// shutDown is like powerOff, but gives the process a few seconds to stop.
func (c *cluster) shutDown(n *node) {
	c.tracef("shut down %s", n.name)
	var p *process
	c.locked(func() { p = n.process })

	c.stop(n, func() {
		if p != nil {
			select {
			case <-p.done:
			case <-time.After(5 * time.Second):
			}
		}
		n.disk.PowerOff()
	}, c.network.Crash)
}

func (c *cluster) crash(n *node) {
	c.tracef("crash %s", n.name)
	c.stop(n, n.disk.Crash, c.network.Crash)
}

// pause blocks or resumes every effect of a node's process, as SIGSTOP and SIGCONT do.
func (c *cluster) pause(n *node, paused bool) {
	c.locked(func() { n.paused = paused })
	c.network.SetPaused(n.name, paused)
	n.disk.SetHung(paused)
}

// isolate cuts a node off from the leader, and from the other nodes in the given directions.
func (c *cluster) isolate(n *node, out, in bool) {
	c.tracef("isolate %s: out %v, in %v", n.name, out, in)
	c.locked(func() { n.isolated = true })
	for _, other := range c.nodes {
		if out {
			c.network.Cut(n.name, other.name)
		}
		if in {
			c.network.Cut(other.name, n.name)
		}
	}
}

// heal ends all faults.
func (c *cluster) heal() {
	c.tracef("heal")
	c.network.Heal()
	c.network.SetSpeed(500*time.Microsecond, 0)
	c.locked(func() {
		c.leader.absent = false
		c.leader.flaky = false
		c.leader.lagging = false
	})
	for _, n := range c.nodes {
		c.pause(n, false)
		c.locked(func() { n.isolated = false })
		n.disk.SetFull(false)
		if c.thin {
			n.disk.SetFree(1 << 40)
			n.disk.SetOverQuota(false)
		}
		n.disk.SetLatency(2 * time.Millisecond)
		c.boot(n)
	}
}

// healthy reports whether the volume is in use at its full size, with all members in sync.
func (c *cluster) healthy() bool {
	if c.pendingRevert() != nil {
		return false
	}

	r := c.record()
	for _, m := range r.Members {
		s := c.status(c.node(m.Node))
		if !m.InSync || s.Blank || s.Partial || s.Restored || s.Problem != "" || s.Record.Revision != r.Revision {
			return false
		}
	}
	s := c.status(c.node(r.PrimaryNode()))
	return r.Formatted && s.Epoch == r.Epoch && s.Size == r.Size &&
		!slices.ContainsFunc(s.Mirrors, func(m mirrorstate.Mirror) bool { return m.Problem != "" || m.Total > 0 })
}

// awaitHealthy waits until the volume is healthy and completes a flush.
func (c *cluster) awaitHealthy() {
	c.t.Helper()
	c.await(2*time.Minute, "a healthy volume", func() bool {
		d := c.device()
		return d != nil && c.healthy() && c.flush(d) == nil && c.healthy()
	})
}

// flush flushes a device that no fault should block.
func (c *cluster) flush(d *mirror.Device) error {
	defer time.AfterFunc(time.Minute, func() {
		c.t.Error("violation: a flush does not complete")
		d.End(context.DeadlineExceeded)
	}).Stop()
	return d.Flush()
}

// finish ends all faults and writes, and checks that the copies are complete and equal.
func (c *cluster) finish() {
	c.t.Helper()
	c.heal()
	for _, n := range c.nodes {
		n.disk.CancelFailSync()
	}
	c.awaitHealthy()
	c.locked(func() { c.pace = 0 })
	c.sleep(2 * maxProposalDelay)
	c.awaitHealthy()
	c.settleLatentDamage()
	if c.verify {
		for _, n := range c.members() {
			must(c.t, c.copyOn(n).VerifyAll())
			c.checkAlarms(n, c.status(n))
		}
	}
	c.locked(func() { c.checkCopies(c.model.all()) })
	c.checkAllocations()
	if c.snapshots {
		c.awaitSharedSnapshots()
		c.checkAllSnapshots()
	}
	want := c.primary().disk.Durable(mirror.ImageFile)
	for _, m := range c.record().Members {
		if !maps.EqualFunc(want, c.node(m.Node).disk.Durable(mirror.ImageFile), bytes.Equal) {
			c.t.Errorf("violation: the copy on %s differs from the primary", m.Node)
		}
	}
}
