package runc

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

// A meter keeps a container's cgroup usage files open. Opening them for each sample would triple
// the cost.
type meter struct {
	unified bool
	files   [5]*os.File // indexed by the constants below; nil if the kernel lacks the file
	buf     [8 << 10]byte
}

// Indexes into meter.files.
const (
	meterMemory = iota
	meterMemoryStat
	meterCPU
	meterPIDs
	meterThrottling // only on v1, with a CPU limit; on v2 it is part of meterCPU
)

// Reading each file takes the kernel at least 3 µs. Callers that watch specific Pods sample every
// two seconds and do not need process counts, so meterSampled omits that file.
var (
	meterSampled = []int{meterMemory, meterMemoryStat, meterCPU, meterThrottling}
	meterAll     = append(meterSampled[:len(meterSampled):len(meterSampled)], meterPIDs)
)

func (m *meter) close() {
	if m == nil {
		return
	}
	for _, f := range m.files {
		if f != nil {
			_ = f.Close()
		}
	}
}

func openMeter(c *cgroups, group string) (*meter, error) {
	names := [5][2]string{
		{"memory", "memory.usage_in_bytes"}, {"memory", "memory.stat"}, {"cpuacct", "cpuacct.usage"}, {"pids", "pids.current"}, {"cpu", "cpu.stat"},
	}
	if c.unified {
		names = [5][2]string{{"memory", "memory.current"}, {"memory", "memory.stat"}, {"", "cpu.stat"}, {"pids", "pids.current"}}
	}
	m := &meter{unified: c.unified}
	for i, name := range names {
		if name[1] == "" || c.lacks(name[0]) || i == meterThrottling && !c.limitsCPU(group) {
			continue
		}
		f, err := os.Open(c.file(group, name[0], name[1]))
		if err != nil {
			m.close()
			return nil, err
		}
		m.files[i] = f
	}
	return m, nil
}

// limitsCPU reports whether a v1 cgroup has a CPU limit. Resize closes the meter when it changes
// the limit.
func (c *cgroups) limitsCPU(group string) bool {
	text, err := os.ReadFile(c.file(group, "cpu", "cpu.cfs_quota_us"))
	return err == nil && !strings.HasPrefix(string(text), "-")
}

// read returns the content of one file.
func (m *meter) read(i int) (string, error) {
	raw, err := m.files[i].SyscallConn()
	if err != nil {
		return "", err
	}
	var n int
	// File.ReadAt would issue a second read after the kernel's short read.
	if e := raw.Control(func(fd uintptr) { n, err = unix.Pread(int(fd), m.buf[:], 0) }); e != nil || err != nil {
		return "", errors.Join(e, err)
	}
	return string(m.buf[:n]), nil
}

func (m *meter) usage(files []int) (u container.Usage, err error) {
	var text [5]string
	for _, i := range files {
		if m.files[i] == nil {
			continue
		}
		if text[i], err = m.read(i); err != nil {
			return u, err
		}
	}
	u = parseUsage(text, m.unified)
	u.At = time.Now()
	return u, nil
}

// parseUsage parses the contents of a meter's files.
func parseUsage(text [5]string, unified bool) container.Usage {
	number := func(s string) int64 {
		n, _ := strconv.ParseInt(strings.TrimSpace(s), 10, 64)
		return n
	}
	u := container.Usage{ChargedBytes: number(text[meterMemory]), PIDs: number(text[meterPIDs])}
	var inactive, active, slab int64
	if unified {
		var used, throttled int64
		parseFields(text[meterCPU], map[string]*int64{
			"usage_usec": &used, "nr_periods": &u.Periods, "nr_throttled": &u.Throttled, "throttled_usec": &throttled,
		})
		u.CPU = time.Duration(used) * time.Microsecond
		u.ThrottledTime = time.Duration(throttled) * time.Microsecond
		parseFields(text[meterMemoryStat], map[string]*int64{
			"inactive_file": &inactive, "active_file": &active, "slab_reclaimable": &slab, "anon": &u.AnonymousBytes, "file": &u.FileBytes,
		})
	} else {
		u.CPU = time.Duration(number(text[meterCPU]))
		parseFields(text[meterThrottling], map[string]*int64{
			"nr_periods": &u.Periods, "nr_throttled": &u.Throttled, "throttled_time": (*int64)(&u.ThrottledTime),
		})
		parseFields(text[meterMemoryStat], map[string]*int64{
			"total_inactive_file": &inactive, "total_active_file": &active, "total_rss": &u.AnonymousBytes, "total_cache": &u.FileBytes,
		})
	}
	// The files are read at different times, so their values may be inconsistent.
	u.MemoryBytes = max(u.ChargedBytes-inactive, 0)
	u.UnreclaimedBytes = max(u.ChargedBytes-inactive-active-slab, 0)
	return u
}

// parseFields parses lines of "name value" and stores the values whose names are in dst.
func parseFields(text string, dst map[string]*int64) {
	for name, ptr := range dst {
		rest, found := strings.CutPrefix(text, name+" ")
		if !found {
			_, rest, found = strings.Cut(text, "\n"+name+" ")
		}
		if found {
			value, _, _ := strings.Cut(rest, "\n")
			*ptr, _ = strconv.ParseInt(value, 10, 64)
		}
	}
}

// Usage returns the current usage of the running containers in the given Pods, or in all Pods if
// none is given. Containers that exit during the call are omitted.
func (d *Driver) Usage(ctx context.Context, pods ...string) ([]container.Usage, error) {
	var out []container.Usage
	files := meterAll
	named := make(map[string]bool, len(pods))
	for _, pod := range pods {
		files = meterSampled
		named[pod] = true
	}
	for _, b := range d.all() {
		if len(pods) > 0 && !named[b.id.Pod] {
			continue
		}
		u, err := d.usage(b, files)
		if err == nil {
			u.ID = b.id
			if len(pods) == 0 {
				u.Processes = d.groups.countProcesses(d.cgroup(b.id))
			}
			out = append(out, u)
		}
	}
	return out, ctx.Err()
}

var errExited = errors.New("the container has exited")

func (d *Driver) usage(b *instance, files []int) (u container.Usage, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.exit != nil || b.pidfd == nil {
		return u, errExited
	}
	if b.meter == nil {
		if b.meter, err = openMeter(d.groups, d.cgroup(b.id)); err != nil {
			return u, err
		}
	}
	return b.meter.usage(files)
}
