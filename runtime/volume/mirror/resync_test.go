package mirror_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/mirrortest"
)

// populate writes the given number of bytes to the start of each of the first regions.
func (c *cluster) populate(value uint64, regions, size int) {
	c.t.Helper()
	d := c.device()
	for region := range int64(regions) {
		c.put(d, value, region*4*mib, size)
	}
	if err := c.flush(d); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) isClean(n *node) bool {
	durable, _ := n.disk.Sector("dirty", 0)
	return bytes.Count(durable, []byte{0}) == len(durable)
}

func (c *cluster) awaitClean() {
	c.t.Helper()
	c.await(time.Minute, "clean bitmaps", func() bool { return c.isClean(c.nodes[0]) && c.isClean(c.nodes[1]) })
}

func (c *cluster) expect(value uint64, off int64, size int) {
	c.t.Helper()
	got := make([]byte, size)
	if _, err := c.device().ReadAt(got, off); err != nil || !bytes.Equal(got, fill(value, size)) {
		c.t.Errorf("%d bytes at offset %d do not hold %d (%v)", size, off, value, err)
	}
}

func TestBitmapIsClearedOnlyForDurableData(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		c.put(c.device(), 1, 0, mib) // never flushed by the user
		c.awaitClean()
		c.powerOff(c.nodes[1])
		c.boot(c.nodes[1])
		c.awaitHealthy()
		c.powerOff(c.nodes[0])
		c.awaitPod(c.nodes[1])
		c.expect(1, 0, mib)
	})
}

func TestBitmapIsKeptForAbsentMirror(t *testing.T) {
	t.Parallel()
	scenario(t, options{copies: 3}, func(c *cluster) {
		c.awaitClean()
		c.powerOff(c.nodes[2])
		c.populate(1, 3, sectorSize)
		c.sleep(time.Minute)
		c.powerOff(c.nodes[0])
		c.awaitPod(c.nodes[1])
		c.boot(c.nodes[2]) // the new primary has not made the writes that it must send
		c.await(time.Minute, "the mirror", func() bool { return c.inSync(c.nodes[2]) })
		c.handOver(c.nodes[2])
		c.awaitPod(c.nodes[2])
		c.expect(1, 8*mib, sectorSize)
	})
}

func TestReturningMirrorReceivesOnlyChanges(t *testing.T) {
	t.Parallel()
	scenario(t, options{size: 64 * mib}, func(c *cluster) {
		c.populate(1, 16, 2*mib)
		c.awaitClean()
		c.powerOff(c.nodes[1])
		c.sleep(3 * time.Second)
		for i := range int64(mib / sectorSize) {
			c.put(c.device(), 2, i%16*4*mib+i/16*(128<<10), sectorSize)
		}
		before := c.network.Sent("n1", "n2")
		c.boot(c.nodes[1])
		c.awaitHealthy()
		if sent := c.network.Sent("n1", "n2") - before; sent < mib || sent > 5*mib {
			c.t.Errorf("the resync sent %d bytes after 1 MiB of changes", sent)
		}
	})
}

func TestSourceLosesPowerDuringResync(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		source, target := c.nodes[0], c.nodes[1]
		c.powerOff(target)
		c.populate(1, 4, mib)
		c.network.SetSpeed(time.Millisecond, mib)
		c.boot(target)
		c.await(10*time.Second, "the first block", func() bool {
			_, cached := target.disk.Sector(mirror.ImageFile, 0)
			return bytes.Equal(cached, fill(1, sectorSize))
		})
		c.powerOff(source)
		c.powerOff(target)
		c.boot(target)
		c.promote(target)
		c.sleep(time.Minute)
		if !c.status(target).Partial || c.primary() != source {
			c.t.Errorf("the target has the status %+v, and the record is %+v", c.status(target), c.record())
		}
	})
}

func TestInterruptedResyncResumes(t *testing.T) {
	t.Parallel()
	scenario(t, options{size: 1 << 40}, func(c *cluster) {
		const regions, size = 64, 256 << 10
		c.remove(c.nodes[1])
		c.populate(1, regions, size)
		c.device().Idle()
		c.sleep(time.Second)
		c.network.SetSpeed(time.Millisecond, 200<<10) // more than a minute in all
		target := c.nodes[2]
		remaining := int64(regions*4*mib + 1)
		c.add(target)
		for i := range 10 {
			c.sleep(8 * time.Second)
			total := c.status(c.nodes[0]).Mirrors[0].Total
			if total == 0 || total >= remaining {
				c.t.Fatalf("attempt %d compares %d bytes, and the previous one %d", i, total, remaining)
			}
			remaining = total
			c.powerOff(target)
			c.boot(target)
		}
		c.awaitHealthy()
		if sent := c.network.Sent("n1", target.name); sent > 2*regions*size {
			c.t.Errorf("the resync sent %d bytes for %d bytes of data", sent, regions*size)
		}
	})
}

func TestScrubRepairsSilentDifference(t *testing.T) {
	t.Parallel()
	for _, damaged := range []int64{0, 16 << 10} {
		scenario(t, options{}, func(c *cluster) {
			n := c.nodes[1]
			c.populate(1, 2, mib)
			c.awaitClean()
			c.powerOff(n)
			n.disk.Corrupt(mirror.ImageFile, fill(2, int(damaged)), 4*mib)
			mirror.Age(c.t, n.disk.Mount(), 7*24*time.Hour)
			c.boot(n)
			c.awaitHealthy()
			c.sleep(55 * time.Second)
			// The scrub starts a minute after the connection, and compares blocks that are being written.
			c.nodes[0].disk.SetLatency(50 * time.Millisecond)
			d := c.device()
			value := uint64(3)
			for start := time.Now(); time.Since(start) < 10*time.Second; value++ {
				c.put(d, value, int64(value%8)*(16<<10), sectorSize)
			}
			meta, _ := mirror.ReadMeta(n.disk.Mount())
			if got := c.status(c.nodes[0]).Mirrors[0].Repaired; got != damaged || time.Since(meta.Scrubbed) > time.Minute {
				c.t.Errorf("the scrub of %v repaired %d bytes, want %d", meta.Scrubbed, got, damaged)
			}
		})
	}
}

func TestDamagedCopyIsRebuilt(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(*mirrortest.Disk){
		"deleted image":    func(d *mirrortest.Disk) { d.Remove(mirror.ImageFile) },
		"truncated image":  func(d *mirrortest.Disk) { d.Truncate(mirror.ImageFile, 2*mib) },
		"deleted bitmap":   func(d *mirrortest.Disk) { d.Remove("dirty") },
		"deleted metadata": func(d *mirrortest.Disk) { d.Remove("copy.json", "copy.json.dup") },
		"reinstalled node": (*mirrortest.Disk).Wipe,
	} {
		for i, role := range []string{"primary", "mirror"} {
			t.Run(name+"/"+role, func(t *testing.T) {
				t.Parallel()
				scenario(t, options{}, func(c *cluster) {
					c.populate(1, 3, 64<<10)
					c.awaitClean()
					c.powerOff(c.nodes[i])
					damage(c.nodes[i].disk)
					c.boot(c.nodes[i])
					// Not even a flush follows, so the idle stream must notice by itself.
					c.sleep(time.Second)
					c.await(30*time.Second, "a healthy volume", c.healthy)
					c.expect(1, 8*mib, 64<<10)
				})
			})
		}
	}
}

func TestImageDeletedWhileInUse(t *testing.T) {
	t.Parallel()
	for i := range 2 {
		scenario(t, busy, func(c *cluster) {
			c.populate(1, 3, 64<<10)
			c.locked(func() { c.nodes[i].restored = true }) // until its next I/O
			c.nodes[i].disk.Remove(mirror.ImageFile)
			c.await(10*time.Second, "the copy's removal", func() bool { return !c.inSync(c.nodes[i]) })
			c.locked(func() { c.nodes[i].restored = false })
			c.awaitHealthy()
			c.expect(1, 8*mib, 64<<10)
		})
	}
}

func TestImageDeletedOnIdleMirror(t *testing.T) {
	t.Parallel()
	for _, promoted := range []bool{false, true} {
		scenario(t, options{}, func(c *cluster) {
			n := c.nodes[1]
			c.populate(1, 1, sectorSize)
			c.awaitClean()
			c.sleep(time.Second)
			n.disk.Remove(mirror.ImageFile)
			if promoted {
				c.promote(n)
			}
			c.await(time.Minute, "a new image", func() bool { return len(n.disk.Durable(mirror.ImageFile)) > 0 })
			c.awaitHealthy()
			c.expect(1, 0, sectorSize)
		})
	}
}

func TestRestoredDiskIsDetected(t *testing.T) {
	t.Parallel()
	for i := range 2 {
		scenario(t, options{}, func(c *cluster) {
			c.awaitClean()
			restore := c.nodes[i].disk.Snapshot()
			c.populate(1, 1, sectorSize)
			c.awaitClean() // after a single checkpoint
			c.sleep(time.Second)
			c.powerOff(c.nodes[i])
			restore()
			c.boot(c.nodes[i])
			c.sleep(time.Second)
			c.awaitHealthy()
			c.expect(1, 0, sectorSize)
		})
	}
}

func TestGrowthAndDiscard(t *testing.T) {
	t.Parallel()
	scenario(t, busy, func(c *cluster) {
		d := c.device()
		if _, err := d.WriteAt(fill(1, sectorSize), 32*mib); err == nil || d.Zero(32*mib-1, 2) == nil || d.Zero(-1, 1) == nil {
			c.t.Error("the device accepted a write beyond its end")
		}
		c.grow(70 * mib)
		c.awaitHealthy()
		if ended(d) || d.Size() != 70*mib {
			c.t.Fatalf("the device has ended or has %d bytes", d.Size())
		}
		c.put(d, 1, 64*mib, 2*mib)
		if err := d.Zero(64*mib, mib/2); err != nil {
			c.t.Fatal(err)
		}
		c.powerOff(c.nodes[1])
		c.sleep(3 * time.Second)
		if err := d.Zero(65*mib, mib); err != nil {
			c.t.Fatal(err)
		}
		c.boot(c.nodes[1])
		c.awaitHealthy()
		c.handOver(c.nodes[1])
		c.awaitPod(c.nodes[1])
		c.expect(0, 64*mib, mib/2)
		c.expect(1, 64*mib+mib/2, mib/2)
		c.expect(0, 65*mib, mib)
	})
}

func TestFullDiskKeepsVolumeInService(t *testing.T) {
	t.Parallel()
	for i := range 2 {
		scenario(t, busy, func(c *cluster) {
			d := c.device()
			c.nodes[i].disk.SetFull(true)
			c.grow(64 * mib)
			c.sleep(40 * time.Second)
			c.populate(1, 8, sectorSize)
			if s := c.status(c.nodes[i]); ended(d) || s.Failed || s.Problem == "" || d.Size() != int64(32*mib<<i) {
				c.t.Errorf("the device has ended or has %d bytes; the full node has the status %+v", d.Size(), s)
			}
		})
	}
}

func TestPowerLossDuringGrowth(t *testing.T) {
	t.Parallel()
	for step := range 12 {
		scenario(t, options{seed: uint64(step), pace: busy.pace}, func(c *cluster) {
			c.grow(64 * mib)
			c.sleep(time.Duration(step) * time.Millisecond)
			c.powerOff(c.nodes[0])
			c.powerOff(c.nodes[1])
		})
	}
}

func TestResyncsTakeTurns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const volumes, size, bandwidth = 30, mib, 2 * mib
		ctx, cancel := context.WithCancel(t.Context())
		var tasks sync.WaitGroup
		defer time.Sleep(time.Minute)
		defer tasks.Wait()
		defer cancel()
		network := mirrortest.NewNetwork()
		limiter := mirror.NewLimiter()
		started := time.Now()
		var mu sync.Mutex
		records := map[string]mirrorstate.Record{}
		copies := map[string]*mirror.Copy{}
		start := func(volume, node string) {
			mu.Lock()
			defer mu.Unlock()
			c := mirror.New(mirror.Config{
				Volume: volume, Node: node, Disk: mirrortest.NewDisk(0).Mount(), Limiter: limiter, Logger: slog.New(slog.DiscardHandler),
				Changed: func() {}, Lease: func(uint64, time.Duration) error { return nil }, Now: func() time.Duration { return time.Since(started) },
				Dial: func(ctx context.Context, to string) (net.Conn, error) { return network.Dial(ctx, node, to) },
				Propose: func(_ context.Context, p mirrorstate.Proposal) (mirrorstate.Record, error) {
					mu.Lock()
					defer mu.Unlock()
					before := records[volume]
					records[volume], _ = before.Accept(node, p)
					if len(records[volume].InSync()) < len(before.InSync()) {
						t.Errorf("volume %s lost its mirror", volume)
					}
					return records[volume], nil
				},
			}, records[volume])
			copies[node+volume] = c
			tasks.Go(func() { c.Run(ctx) })
		}
		for i := range volumes {
			volume := fmt.Sprint(i)
			mu.Lock()
			records[volume] = mirrorstate.New(0, mirrorstate.MinSize, mirrorstate.Member{Image: "a", Node: "n1"}).Add("b", "n2")
			mu.Unlock()
			start(volume, "n1")
			synctest.Wait()
			if _, err := copies["n1"+volume].Device().WriteAt(fill(1, size), 0); err != nil {
				t.Fatal(err)
			}
			start(volume, "n2")
		}
		network.SetSpeed(5*time.Millisecond, bandwidth)
		network.Listen("n2", func(conn net.Conn, from string) {
			defer conn.Close()
			if h, err := mirror.ReadHello(conn); err == nil {
				copies["n2"+h.Volume].Serve(conn, from, h)
			}
		})
		for range 600 {
			time.Sleep(50 * time.Millisecond)
			if network.Backlog("n1", "n2") > 500*time.Millisecond {
				t.Fatalf("a heartbeat would wait for %v", network.Backlog("n1", "n2"))
			}
		}
		mu.Lock()
		defer mu.Unlock()
		for volume, r := range records {
			if len(r.InSync()) != 2 {
				t.Errorf("volume %s has the record %+v", volume, r)
			}
		}
	})
}
