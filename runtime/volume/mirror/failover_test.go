package mirror_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// busy makes the writers flush several times a second.
var busy = options{pace: 50 * time.Millisecond}

// awaitPod returns how long it takes until the Pods run on a node, and nowhere else.
func (c *cluster) awaitPod(n *node) time.Duration {
	c.t.Helper()
	return c.await(10*time.Second, "the Pods to run on "+n.name, func() bool { return c.podRuns(n) })
}

func (c *cluster) podRuns(n *node) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	epochs := c.running()
	return len(epochs) == 1 && c.model.pods[epochs[0]].node == n
}

func (c *cluster) flushes() (count int, longest time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.model.flushes, c.model.longestFlush
}

// put writes to a range that the writers do not use.
func (c *cluster) put(d *mirror.Device, value uint64, off int64, size int) {
	c.t.Helper()
	if _, err := d.WriteAt(fill(value, size), off); err != nil {
		c.t.Fatal(err)
	}
}

// startFlush writes a sector and flushes it in the background.
func (c *cluster) startFlush(d *mirror.Device) <-chan error {
	result := make(chan error, 1)
	c.tasks.Go(func() {
		_, err := d.WriteAt(fill(1, sectorSize), 0)
		result <- errors.Join(err, d.Flush())
	})
	return result
}

func (c *cluster) setLeader(present bool) { c.locked(func() { c.leader.absent = !present }) }

func TestIsolatedPrimaryCompletesNoFlush(t *testing.T) {
	t.Parallel()
	for _, duration := range []time.Duration{5 * time.Second, 30 * time.Second, 3 * time.Minute} {
		for name, cut := range map[string][2]bool{"both": {true, true}, "outgoing": {true, false}, "incoming": {false, true}} {
			t.Run(fmt.Sprint(duration, "/", name), func(t *testing.T) {
				t.Parallel()
				scenario(t, options{pace: duration / 100}, func(c *cluster) {
					d := c.device()
					c.isolate(c.nodes[0], cut[0], cut[1])
					result := c.startFlush(d)
					c.sleep(duration)
					if !c.podRuns(c.nodes[1]) {
						c.t.Error("the Pods have not moved")
					}

					c.heal()
					if <-result == nil {
						c.t.Error("the isolated primary completed a flush")
					}
				})
			})
		}
	}
}

func TestPausedPrimaryBecomesMirror(t *testing.T) {
	t.Parallel()
	scenario(t, busy, func(c *cluster) {
		d := c.device()
		c.pause(c.nodes[0], true)
		result := c.startFlush(d)
		c.awaitPod(c.nodes[1])
		c.sleep(10 * time.Second)
		c.setLeader(false) // the refusal of the other copy is enough
		c.pause(c.nodes[0], false)
		if <-result == nil {
			c.t.Error("the old primary completed a flush")
		}
		c.setLeader(true)
		c.awaitHealthy()
		if c.primary() != c.nodes[1] {
			c.t.Error("the old primary took the volume back")
		}
	})
}

func TestFailoverWaitsOnlyForLease(t *testing.T) {
	t.Parallel()
	for _, copies := range []int{2, 3} {
		scenario(t, options{copies: copies, pace: busy.pace}, func(c *cluster) {
			c.powerOff(c.nodes[0])
			if took := c.awaitPod(c.nodes[1]); took > 2500*time.Millisecond {
				c.t.Errorf("a failover with %d copies took %v", copies, took)
			}
		})
	}
}

func TestReturningPrimaryDoesNotWaitForLease(t *testing.T) {
	t.Parallel()
	scenario(t, busy, func(c *cluster) {
		c.powerOff(c.nodes[0])
		c.awaitPod(c.nodes[1])

		for range 2 {
			c.sleep(time.Second)
			c.powerOff(c.nodes[1])
			c.boot(c.nodes[1])
			if took := c.awaitPod(c.nodes[1]); took > 500*time.Millisecond {
				c.t.Errorf("the only copy in sync took %v to return", took)
			}
		}
	})
}

func TestRestartDuringFailoverWaitsForLease(t *testing.T) {
	t.Parallel()
	scenario(t, busy, func(c *cluster) {
		next := c.nodes[0] // it has served an earlier term
		c.restartOn(c.nodes[1])
		c.isolate(c.nodes[1], true, true)
		c.promote(next)
		c.sleep(300 * time.Millisecond)
		if c.record().Term == "" {
			c.t.Fatal("the new primary has not started its epoch")
		}

		c.crash(next)
		c.boot(next)
		if took := c.awaitPod(next); took < 2*time.Second {
			c.t.Errorf("the Pods started %v after the restart, before a lease could expire", took)
		}
	})
}

func TestMoveDoesNotWaitForLease(t *testing.T) {
	t.Parallel()
	scenario(t, busy, func(c *cluster) {
		c.handOver(c.nodes[1])
		if took := c.awaitPod(c.nodes[1]); took > 500*time.Millisecond || !c.inSync(c.nodes[0]) {
			c.t.Errorf("the move took %v and left the record %+v", took, c.record())
		}
	})
}

func TestMoveAfterFailoverWaitsForLostPrimary(t *testing.T) {
	t.Parallel()
	scenario(t, options{copies: 3, pace: busy.pace}, func(c *cluster) {
		c.isolate(c.nodes[0], true, true)
		c.promote(c.nodes[1])
		c.sleep(300 * time.Millisecond)
		c.handOver(c.nodes[2])
		c.awaitPod(c.nodes[2])
	})
}

func TestRecoveryFromTotalPowerLoss(t *testing.T) {
	t.Parallel()
	for _, order := range [][]int{{0, 1, 2}, {2, 1, 0}, {1, 2}, {0}, {2}} {
		t.Run(fmt.Sprint(order), func(t *testing.T) {
			t.Parallel()
			scenario(t, options{copies: 3, pace: busy.pace}, func(c *cluster) {
				c.put(c.device(), 7, 0, mib) // each disk keeps a different part of it
				c.sleep(time.Millisecond)
				for _, n := range c.nodes {
					c.powerOff(n)
				}
				for _, i := range order {
					c.boot(c.nodes[i])
					c.sleep(300 * time.Millisecond)
				}
				c.await(5*time.Second, "the Pods", func() bool { return c.podRuns(c.primary()) })
			})
		})
	}
}

func TestStaleCopyNeverServes(t *testing.T) {
	t.Parallel()
	scenario(t, busy, func(c *cluster) {
		c.powerOff(c.nodes[1])
		c.sleep(5 * time.Second)
		c.powerOff(c.nodes[0])
		c.boot(c.nodes[1])
		c.promote(c.nodes[1])
		c.sleep(time.Minute)
		if c.copyOn(c.nodes[1]).Device() != nil {
			c.t.Error("the stale copy serves the volume")
		}
	})
}

func TestStalledNetworkDelaysIO(t *testing.T) {
	t.Parallel()
	scenario(t, busy, func(c *cluster) {
		d := c.device()
		c.setLeader(false)
		c.isolate(c.nodes[0], true, true)
		result := c.startFlush(d)
		c.sleep(time.Minute)
		if len(result) > 0 || c.podRuns(c.nodes[0]) {
			c.t.Error("the primary continued without its mirror and without a leader")
		}
		c.network.Heal()
		if err := <-result; err != nil {
			c.t.Errorf("the flush failed: %v", err)
		}

		c.awaitPod(c.nodes[0])
		if ended(d) {
			c.t.Error("the epoch ended")
		}
	})
}

func TestLosingMirrorStallsFlushesBriefly(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		fault func(*cluster, *node)
		limit time.Duration
	}{
		"power loss":  {(*cluster).powerOff, 2 * time.Second},
		"crash":       {(*cluster).crash, 2 * time.Second},
		"pause":       {func(c *cluster, n *node) { c.pause(n, true) }, 2 * time.Second},
		"failed sync": {func(_ *cluster, n *node) { n.disk.FailSync() }, 2 * time.Second},
		"hung disk":   {func(_ *cluster, n *node) { n.disk.SetHung(true) }, 5500 * time.Millisecond},
		"leader": {func(c *cluster, n *node) {
			c.setLeader(false)
			c.powerOff(n)
			c.sleep(1500 * time.Millisecond) // the election
			c.setLeader(true)
		}, 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(t, busy, func(c *cluster) {
				d := c.device()
				tc.fault(c, c.nodes[1])
				c.await(10*time.Second, "the mirror's removal", func() bool { return !c.inSync(c.nodes[1]) })
				before, _ := c.flushes()
				c.sleep(40 * time.Second)
				if count, longest := c.flushes(); count < before+100 || longest > tc.limit || ended(d) || !c.podRuns(c.nodes[0]) {
					c.t.Errorf("%d flushes followed, and the longest took %v; want many, at most %v, and the same Pods", count-before, longest, tc.limit)
				}
			})
		})
	}
}

func TestMirrorThatCannotFlushDoesNotJoin(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		d := c.device()
		c.awaitClean() // each resync is then over at once
		c.nodes[1].disk.SetLatency(6 * time.Second)
		c.await(30*time.Second, "the mirror's removal", func() bool { return !c.inSync(c.nodes[1]) })
		for range 100 {
			c.sleep(time.Second)
			start := time.Now()
			if err := d.Flush(); err != nil || time.Since(start) > time.Second {
				c.t.Fatalf("a flush returned %v after %v", err, time.Since(start))
			}
		}
	})
}

func TestVolumeRunsWithoutLeader(t *testing.T) {
	t.Parallel()
	scenario(t, busy, func(c *cluster) {
		c.setLeader(false)
		for range 6 {
			before, _ := c.flushes()
			c.network.Reset(c.nodes[1].name)
			for range 100 {
				c.sleep(100 * time.Millisecond)
				if !c.podRuns(c.nodes[0]) {
					c.t.Fatal("the lease expired")
				}
			}
			if count, longest := c.flushes(); count == before || longest > time.Second {
				c.t.Fatalf("%d flushes completed, and the longest took %v", count-before, longest)
			}
		}
	})
}

func TestFlushesWaitForJoinInDoubt(t *testing.T) {
	t.Parallel()
	scenario(t, busy, func(c *cluster) {
		n := c.nodes[1]
		proposed := make(chan struct{}, 1)
		c.crash(n)
		c.sleep(3 * time.Second)
		c.locked(func() {
			c.leader.intercept = func(p mirrorstate.Proposal) time.Duration {
				if len(p.InSync) == 2 && len(proposed) == 0 {
					proposed <- struct{}{}
				}
				return maxProposalDelay
			}
		})
		c.boot(n)
		c.await(10*time.Second, "the proposal", func() bool { return len(proposed) > 0 })
		c.crash(n)
		result := c.startFlush(c.device())
		c.await(10*time.Second, "the late commit", func() bool { return c.inSync(n) })
		if len(result) > 0 {
			c.t.Error("a flush completed without the mirror")
		}
		if err := <-result; err != nil || c.inSync(n) {
			c.t.Errorf("the flush returned %v with the record %+v", err, c.record())
		}
		c.locked(func() { c.leader.intercept = nil })
	})
}

func TestFailedSyncOnPrimaryFailsOver(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		d := c.device()
		c.put(d, 1, 0, mib)
		c.nodes[0].disk.FailSync()
		first, second := c.startFlush(d), c.startFlush(d)
		if <-first == nil || <-second == nil {
			c.t.Error("a flush succeeded although writes were lost")
		}
		c.awaitPod(c.nodes[1])
	})
}

func TestReconnectDuringCheckpointKeepsNumbersClose(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		number := func(n *node) uint64 {
			meta, _ := mirror.ReadMeta(n.disk.Mount())
			return meta.Checkpoint
		}
		c.nodes[0].disk.SetLatency(time.Second)
		c.device().Idle()
		c.sleep(1200 * time.Millisecond) // the primary has flushed, and is storing the number
		c.network.Reset(c.nodes[1].name)
		// A mirror that stayed behind would take the next step for a restored disk.
		c.sleep(5 * time.Second)
		if number(c.nodes[0]) != 1 || number(c.nodes[1]) != 1 {
			c.t.Errorf("the checkpoint numbers are %d and %d, want 1", number(c.nodes[0]), number(c.nodes[1]))
		}
	})
}

func TestRecoveredClusterKeepsEpoch(t *testing.T) {
	t.Parallel()
	scenario(t, busy, func(c *cluster) {
		d := c.device()
		c.commit(func(r mirrorstate.Record) mirrorstate.Record {
			r.Revision = 1
			return r.Confirm(1)
		})
		c.sleep(10 * time.Second)
		if ended(d) || !c.healthy() {
			c.t.Errorf("the epoch ended, or the record %+v is degraded", c.record())
		}
	})
}
