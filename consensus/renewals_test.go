package consensus

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// diskUsage returns the total size of the files under dir. It ignores files that are deleted while
// it runs.
func diskUsage(t *testing.T, dir string) (bytes int64) {
	t.Helper()
	err := filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil {
			return fs.SkipDir
		}
		if info, err := entry.Info(); err == nil && !entry.IsDir() {
			bytes += info.Size()
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return bytes
}

// Forty operators renew their Leases every two seconds, with the default limits and the real log and
// snapshot files. The log reaches its limit in the first half hour. The following hour writes 43 MB.
//
// The test is not parallel, because it measures the heap.
func TestLeaseRenewalsGrowNeitherMemoryNorDisk(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 65 MB to disk")
	}
	const leases, leaseBytes, period = 40, 600, 2 * time.Second
	dir := t.TempDir()
	inBubble(t, func(t *testing.T, c *cluster) {
		stores, err := OpenStores(dir, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := stores.Close(); err != nil {
				t.Error(err)
			}
		})
		n := c.start("n1", newDisk(), withBootstrap, func(cfg *Config, _ *[]Duty) {
			cfg.Log = stores.Log
			cfg.Stable = stores.Stable
			cfg.Snapshots = stores.Snapshots
			cfg.Store = nil
		})
		c.leader()
		bodies := noise(leases * leaseBytes)
		var version int64
		renewFor := func(d time.Duration) (peakDisk, heap int64) {
			for round := range d / period {
				txn := &logv1.Txn{} // concurrent renewals share an entry
				for i := range leases {
					body := bodies[i*leaseBytes:][:leaseBytes]
					body[0]++
					txn.Ops = append(txn.Ops, put(fmt.Sprint("lease-", i), string(body), version).GetOps()...)
				}
				version = int64(c.commit(n, txn))
				time.Sleep(period)
				if round%10 == 0 {
					peakDisk = max(peakDisk, diskUsage(t, dir))
				}
			}
			var stats runtime.MemStats
			runtime.GC()
			runtime.GC() // empties sync.Pools
			runtime.ReadMemStats(&stats)
			return peakDisk, int64(stats.HeapAlloc)
		}
		diskBefore, heapBefore := renewFor(30 * time.Minute)
		diskAfter, heapAfter := renewFor(time.Hour)
		t.Logf("peak disk usage: %d KiB, then %d KiB; heap: %d KiB, then %d KiB", diskBefore>>10, diskAfter>>10, heapBefore>>10, heapAfter>>10)
		if diskAfter > diskBefore+segmentSize+1<<20 { // the log is deleted in whole segments
			t.Errorf("peak disk usage grew from %d to %d bytes", diskBefore, diskAfter)
		}
		if heapAfter > heapBefore+2<<20 {
			t.Errorf("the heap grew from %d to %d bytes", heapBefore, heapAfter)
		}
	})
}
