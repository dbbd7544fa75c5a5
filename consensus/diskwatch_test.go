package consensus

import (
	"context"
	"errors"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// faultyDisk is a disk that can fail all writes to the term, the vote and the log.
type faultyDisk struct {
	*disk
	errno atomic.Uintptr // 0 accepts all writes
}

func (d *faultyDisk) err() error {
	if e := d.errno.Load(); e != 0 {
		return syscall.Errno(e)
	}
	return nil
}

func (d *faultyDisk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

func (d *faultyDisk) StoreLogs(logs []*raft.Log) error {
	if err := d.err(); err != nil {
		return err
	}
	return d.disk.StoreLogs(logs)
}

func (d *faultyDisk) Set(key, value []byte) error {
	if err := d.err(); err != nil {
		return err
	}
	return d.disk.Set(key, value)
}

func (d *faultyDisk) SetUint64(key []byte, value uint64) error {
	if err := d.err(); err != nil {
		return err
	}
	return d.disk.SetUint64(key, value)
}

// withFaultyDisk makes a node use d.
func withFaultyDisk(d *faultyDisk) func(*Config, *[]Duty) {
	return func(cfg *Config, _ *[]Duty) {
		cfg.Log = d
		cfg.Stable = d
	}
}

// startThreeFaulty starts three voters on faulty disks, with n1 as the leader.
func (c *cluster) startThreeFaulty() (disks map[string]*faultyDisk) {
	c.t.Helper()
	disks = map[string]*faultyDisk{}
	for _, name := range []string{"n1", "n2", "n3"} {
		d := &faultyDisk{disk: newDisk()}
		disks[name] = d
		prepare := []func(*Config, *[]Duty){withFaultyDisk(d)}
		if name == "n1" {
			prepare = append(prepare, withBootstrap)
		}
		c.start(name, d.disk, prepare...)
	}
	c.leader()
	for _, name := range []string{"n2", "n3"} {
		if err := c.nodes["n1"].AddVoter(c.t.Context(), name, 0); err != nil {
			c.t.Fatal(err)
		}
	}
	return disks
}

func TestLeaderStepsDownOnDiskError(t *testing.T) {
	for name, errno := range map[string]syscall.Errno{"full": syscall.ENOSPC, "read-only": syscall.EROFS, "failing": syscall.EIO} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				disks := c.startThreeFaulty()
				n1 := c.nodes["n1"]
				c.waitApplied(c.commit(n1, put("a", "1", 0)), c.nodes["n2"], c.nodes["n3"])
				disks["n1"].errno.Store(uintptr(errno))
				uncertain := make(chan error, 1)
				go func() {
					_, err := n1.Commit(t.Context(), put("a", "2", -1))
					uncertain <- err
				}()
				start := time.Now()
				next := c.leader(n1)
				if took := time.Since(start); took > 2*time.Second {
					t.Errorf("new leader took %v, want at most 2s", took)
				}
				if !n1.Stalled() || n1.IsLeader() {
					t.Errorf("old leader: Stalled = %v, IsLeader = %v; want true, false", n1.Stalled(), n1.IsLeader())
				}
				if !n1.Isolated() || n1.CaughtUp() || n1.Leader() != "" {
					t.Errorf("old leader: Isolated = %v, CaughtUp = %v, Leader = %q; want true, false, none", n1.Isolated(), n1.CaughtUp(), n1.Leader())
				}
				if err := <-uncertain; !errors.Is(err, ErrUncertain) { // the disk is still failing
					t.Errorf("Commit on a failing disk = %v, want ErrUncertain", err)
				}
				c.commit(next, put("a", "3", -1))
				disks["n1"].errno.Store(0)
				c.within(10*time.Second, "the old leader to follow the new one", func() bool {
					return body(n1.Store(), "a") == "3" && n1.Leader() == next.name
				})
			})
		})
	}
}

func TestFollowerWithDiskErrorSurvivesNewTerms(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		disks := c.startThreeFaulty()
		n1, n2, n3 := c.nodes["n1"], c.nodes["n2"], c.nodes["n3"]
		c.waitApplied(c.commit(n1, put("a", "1", 0)), n2, n3)
		disks["n3"].errno.Store(uintptr(syscall.EROFS))
		for range 3 { // each transfer starts a term that n3 cannot persist
			from := c.leader()
			to := n1
			if from == n1 {
				to = n2
			}
			if err := from.TransferLeadership(t.Context(), to.name); err != nil {
				t.Fatal(err)
			}
			c.within(10*time.Second, "the leadership transfer", to.IsLeader)
		}
		last := c.commit(c.leader(), put("a", "2", -1))
		time.Sleep(time.Second)
		if n3.Store().Index() >= last {
			t.Error("follower applied a write that its disk rejected")
		}
		disks["n3"].errno.Store(0)
		c.waitApplied(last, n3)
	})
}

func TestSingleVoterWaitsForFullDisk(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		d := &faultyDisk{disk: newDisk()}
		n := c.start("n1", d.disk, withFaultyDisk(d), withBootstrap)
		c.leader()
		c.commit(n, put("a", "1", 0))
		d.errno.Store(uintptr(syscall.ENOSPC))
		done := make(chan struct{})
		go func() {
			defer close(done)
			c.commit(n, put("a", "2", -1))
		}()
		time.Sleep(time.Minute)
		if !n.Stalled() || !n.IsLeader() || n.Confirm(t.Context()) != nil {
			t.Errorf("Stalled = %v, IsLeader = %v; want a stalled leader that still serves reads", n.Stalled(), n.IsLeader())
		}
		d.errno.Store(0)
		<-done
	})
}

func TestStopWithDiskError(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		disks := c.startThreeFaulty()
		n1, n2 := c.nodes["n1"], c.nodes["n2"]
		for _, d := range disks {
			d.errno.Store(uintptr(syscall.EROFS))
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _, _ = n1.Commit(ctx, put("a", "1", 0)) }()
		time.Sleep(5 * time.Second) // the followers campaign but cannot persist the term
		for _, n := range []*testNode{n1, n2, c.nodes["n3"]} {
			n.stop()
		}
		<-n1.done
		<-n2.done
	})
}

func TestWriteRetriedImmediatelyAfterFreeingSpace(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		d := &faultyDisk{disk: newDisk()}
		n := c.start("n1", d.disk, withFaultyDisk(d), withBootstrap, func(cfg *Config, _ *[]Duty) {
			cfg.Writes = func() func(error) {
				return func(err error) {
					if errors.Is(err, syscall.ENOSPC) {
						d.errno.Store(0)
					}
				}
			}
		})
		c.leader()
		d.errno.Store(uintptr(syscall.ENOSPC))
		start := time.Now()
		c.commit(n, put("a", "1", 0))
		if took := time.Since(start); took > writeRetryInterval {
			t.Errorf("write took %v, want an immediate retry after space was freed", took)
		}
	})
}
