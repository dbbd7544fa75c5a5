package runc

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
)

// Resize changes the CPU and memory of a running container. It writes the cgroup files itself,
// because "runc update" would also apply the device rules again, and may freeze the container for that.
func (d *Driver) Resize(ctx context.Context, id container.ID, to container.Allocation) error {
	defer d.ids.lock(id)()
	b := d.instance(id)
	if b == nil || d.recordExit(b) {
		return fmt.Errorf("resize %s: %w", id, container.ErrNotFound)
	}
	if _, err := d.groups.supported(container.Resources{CPUMilli: to.CPUMilli, MemoryBytes: to.MemoryBytes}); err != nil {
		return err
	}
	var spec container.Spec
	path := filepath.Join(d.containerDir(id), specFile)
	if err := readJSON(path, &spec); err != nil {
		return err
	}
	if have := spec.Resources.MemoryBytes; to.MemoryBytes > 0 && (have == 0 || to.MemoryBytes < have) {
		u, err := d.usage(b, meterSampled)
		if err != nil {
			return fmt.Errorf("read memory usage: %w", err)
		}
		if u.UnreclaimedBytes > to.MemoryBytes { // cgroup v2 would kill the container
			return container.ErrMemoryInUse
		}
	}
	for _, w := range d.groups.resizeWrites(d.cgroup(id), to) {
		switch err := writeControl(w.path, w.value); {
		case errors.Is(err, unix.EBUSY):
			return container.ErrMemoryInUse
		case err != nil && (!w.optional || !errors.Is(err, fs.ErrNotExist)):
			return err
		}
	}
	spec.Resources.Resize(to)
	if err := writeJSON(path, spec, atomicfile.Write); err != nil {
		return fmt.Errorf("record the new resources: %w", err)
	}
	b.mu.Lock()
	b.allocation = to
	b.meter.close() // the files to read depend on whether there is a CPU limit
	b.meter = nil
	b.mu.Unlock()
	d.notify(id.Pod)
	return ctx.Err()
}

// A controlWrite is a value for a cgroup file.
type controlWrite struct {
	path, value string
	optional    bool // the kernel may lack the file
}

// resizeWrites returns the writes that give a cgroup the values that runc derives from
// makeResources. Memory comes first, because only its writes are expected to fail.
func (c *cgroups) resizeWrites(group string, to container.Allocation) (out []controlWrite) {
	write := func(controller, name, value string) {
		if !c.lacks(controller) {
			out = append(out, controlWrite{path: c.file(group, controller, name), value: value, optional: name == "memory.swap.max"})
		}
	}
	unlimited := "-1"
	if c.unified {
		unlimited = "max"
	}
	memory := unlimited
	quota := unlimited
	if to.MemoryBytes > 0 {
		memory = strconv.FormatInt(to.MemoryBytes, 10)
	}
	if to.CPUMilli > 0 {
		quota = strconv.FormatInt(cpuQuota(to.CPUMilli), 10)
	}
	if c.unified {
		write("memory", "memory.max", memory)
		if to.MemoryBytes > 0 {
			write("memory", "memory.swap.max", "0")
			write("memory", "memory.oom.group", "1")
		}
		write("cpu", "cpu.max", quota+" "+strconv.Itoa(cpuPeriod))
		write("cpu", "cpu.weight", strconv.FormatUint(containerWeight(cpuShares(to.CPUShares)), 10))
		return out
	}
	// The limit on memory plus swap must never be below the limit on memory.
	text, _ := os.ReadFile(c.file(group, "memory", "memory.limit_in_bytes")) // the write reports the error
	current, _ := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	grows := to.MemoryBytes == 0 || to.MemoryBytes > current
	if c.swap && grows {
		write("memory", "memory.memsw.limit_in_bytes", memory)
	}
	write("memory", "memory.limit_in_bytes", memory)
	if c.swap && !grows {
		write("memory", "memory.memsw.limit_in_bytes", memory)
	}
	write("cpu", "cpu.cfs_quota_us", quota)
	write("cpu", "cpu.shares", strconv.FormatUint(cpuShares(to.CPUShares), 10))
	return out
}

// containerWeight converts v1 shares to the v2 weight that runc gives a container. On logarithmic
// scales, the function is the parabola that maps the minimum, default and maximum to each other.
func containerWeight(shares uint64) uint64 {
	switch {
	case shares <= minShares:
		return 1
	case shares >= maxShares:
		return 10000
	}
	x := math.Log2(float64(shares))
	return uint64(math.Ceil(math.Pow(10, (x*x+125*x)/612-7.0/34)))
}
