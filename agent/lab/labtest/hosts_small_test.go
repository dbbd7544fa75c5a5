//go:build lab && hosts

package labtest

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

// smallServerMemory leaves a quarter of 1 GiB to the kernel, which a lab host shares with this machine.
const smallServerMemory = 768 << 20

// TestHostsSmallServer measures the minimum that docs/start/install.md states.
func TestHostsSmallServer(t *testing.T) {
	d := startDrill(t, []string{"h1"}, nil)
	stat := d.limitHost("h1")

	// The counter of a cgroup disappears with its container, so this is the machine's.
	oomKills := func() int64 { return readCounters(t, "/proc/vmstat")["oom_kill"] }
	killsBefore := oomKills()
	step := func(title string, run func()) {
		d.require(title, func() {
			stop := watchPeakMemory(t, stat)
			defer func() { d.Logf("peak of anonymous and shared memory: %d MiB", stop()>>20) }()
			run()
		})
	}

	step("install", d.install)
	d.customer = d.startCustomer(d.transport(), drillTimeout)
	defer d.customer.report()

	step("fill the database with 600 MB", func() {
		d.show("exec", "-n", "shop", "deploy/db", "--", "pgbench", "-U", "postgres", "-i", "-q", "-s", "40", "-I", "dtGp", "postgres")
	})
	step("backup", func() {
		d.customer.measureHarmless("backup", func() { d.awaitBackup(time.Now()) })
	})
	step("trial", func() {
		update := filepath.Join(d.TempDir(), "update.yaml")
		d.check(os.WriteFile(update, []byte(`services: {web: {environment: {RELEASE: "2"}}}`), 0o600))
		d.customer.measure("trial", func() {
			d.show("apply", "-f", drillFiles+"/compose.yaml", "-f", update, "--trial", "--timeout", "10m")
		})
		d.expectRelease("2")
	})

	if kills := oomKills() - killsBefore; kills > 0 {
		t.Errorf("the kernel has killed %d processes for lack of memory", kills)
	}
	if cores := strings.TrimSpace(d.skein("exec", "-n", "shop", "deploy/db", "--", "nproc")); cores != "1" {
		t.Errorf("the database may use %s cores, want 1", cores)
	}
}

// limitHost confines all of a host's processes and their page cache to smallServerMemory and one core.
// It returns the path of the host's memory statistics.
func (l *hostLab) limitHost(host string) string {
	path := func(hierarchy, file string) string {
		return filepath.Join("/sys/fs/cgroup", hierarchy, "skein-lab", name, host, file)
	}
	set := func(hierarchy, file string, value int) {
		l.check(os.WriteFile(path(hierarchy, file), []byte(strconv.Itoa(value)), 0))
	}

	if _, err := os.Stat(path("", "memory.max")); err == nil { // cgroup v2
		set("", "memory.max", smallServerMemory)
		set("", "memory.swap.max", 0)
		set("", "cpuset.cpus", 0)
		return path("", "memory.stat")
	}
	set("memory", "memory.limit_in_bytes", smallServerMemory)
	set("memory", "memory.swappiness", 0)
	set("cpuset", "cpuset.cpus", 0)
	return path("memory", "memory.stat")
}

// watchPeakMemory samples the memory of a cgroup that the kernel cannot reclaim without swap. stop
// returns the peak in bytes.
func watchPeakMemory(t *testing.T, stat string) (stop func() int64) {
	result := make(chan int64)
	go func() {
		var peak int64
		for {
			counters := readCounters(t, stat)
			inV1 := counters["total_rss"] + counters["total_shmem"]
			inV2 := counters["anon"] + counters["shmem"]
			peak = max(peak, inV1, inV2)

			select {
			case result <- peak:
				return
			case <-time.After(50 * time.Millisecond):
			}
		}
	}()
	return func() int64 { return <-result }
}

// readCounters reads a file with a name and a number on each line.
func readCounters(t *testing.T, path string) map[string]int64 {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Error(err)
	}

	counters := map[string]int64{}
	for line := range strings.Lines(string(text)) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if n, err := strconv.ParseInt(value, 10, 64); err == nil {
			counters[key] = n
		}
	}
	return counters
}
