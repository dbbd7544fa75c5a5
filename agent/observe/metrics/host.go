package metrics

import (
	"errors"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"github.com/prometheus/procfs/blockdevice"
	"golang.org/x/sys/unix"
)

var (
	hostFamilies families

	hostUname       = hostFamilies.gauge("node_uname_info", "Kernel version and name of the host. Always 1.", "sysname", "release", "version", "machine", "nodename")
	hostBoot        = hostFamilies.gauge("node_boot_time_seconds", "Unix time at which the host booted.")
	hostCPU         = hostFamilies.counter("node_cpu_seconds_total", "Time that each CPU spent in each mode.", "cpu", "mode")
	hostLoad1       = hostFamilies.gauge("node_load1", "1-minute load average.")
	hostLoad5       = hostFamilies.gauge("node_load5", "5-minute load average.")
	hostLoad15      = hostFamilies.gauge("node_load15", "15-minute load average.")
	memoryTotal     = hostFamilies.gauge("node_memory_MemTotal_bytes", "Total memory of the host.")
	memoryAvailable = hostFamilies.gauge("node_memory_MemAvailable_bytes", "Memory available to applications.")
	memoryFree      = hostFamilies.gauge("node_memory_MemFree_bytes", "Unused memory.")
	memoryBuffers   = hostFamilies.gauge("node_memory_Buffers_bytes", "Memory used for block device buffers.")
	memoryCached    = hostFamilies.gauge("node_memory_Cached_bytes", "Memory used for the page cache.")
	swapTotal       = hostFamilies.gauge("node_memory_SwapTotal_bytes", "Total swap space of the host.")
	swapFree        = hostFamilies.gauge("node_memory_SwapFree_bytes", "Unused swap space.")
	pressure        = map[string][2]*family{
		"cpu": {hostFamilies.counter("node_pressure_cpu_waiting_seconds_total", "Time during which at least one task waited for CPU.")},
		"memory": {
			hostFamilies.counter("node_pressure_memory_waiting_seconds_total", "Time during which at least one task waited for memory."),
			hostFamilies.counter("node_pressure_memory_stalled_seconds_total", "Time during which all tasks waited for memory."),
		},
		"io": {
			hostFamilies.counter("node_pressure_io_waiting_seconds_total", "Time during which at least one task waited for I/O."),
			hostFamilies.counter("node_pressure_io_stalled_seconds_total", "Time during which all tasks waited for I/O."),
		},
	}

	diskSize  = hostFamilies.gauge("node_filesystem_size_bytes", "Size of the file system that holds the data directory.", "device", "fstype", "mountpoint")
	diskFree  = hostFamilies.gauge("node_filesystem_free_bytes", "Free space on the data directory's file system.", "device", "fstype", "mountpoint")
	diskAvail = hostFamilies.gauge("node_filesystem_avail_bytes", "Space available to non-root users on the data directory's file system.", "device", "fstype", "mountpoint")
	diskFiles = hostFamilies.gauge("node_filesystem_files_free", "Free inodes on the data directory's file system.", "device", "fstype", "mountpoint")
	diskRead  = hostFamilies.counter("node_disk_read_bytes_total", "Bytes read from the disk.", "device")
	diskWrite = hostFamilies.counter("node_disk_written_bytes_total", "Bytes written to the disk.", "device")
	diskBusy  = hostFamilies.counter("node_disk_io_time_seconds_total", "Time that the disk spent on I/O.", "device")

	linkReceived = hostFamilies.counter("node_network_receive_bytes_total", "Bytes received by a host interface. Pod interfaces are excluded.", "device")
	linkSent     = hostFamilies.counter("node_network_transmit_bytes_total", "Bytes sent by a host interface.", "device")
	linkInDrops  = hostFamilies.counter("node_network_receive_drop_total", "Inbound packets dropped by a host interface.", "device")
	linkOutDrops = hostFamilies.counter("node_network_transmit_drop_total", "Outbound packets dropped by a host interface.", "device")
	linkInErrs   = hostFamilies.counter("node_network_receive_errs_total", "Receive errors on a host interface.", "device")
	linkOutErrs  = hostFamilies.counter("node_network_transmit_errs_total", "Transmit errors on a host interface.", "device")
)

// host reports the subset of the node exporter's metrics that matters for running containers.
// Metrics that the kernel does not support are omitted.
type host struct {
	proc    procfs.FS
	dataDir string
	mount   *procfs.MountInfo // mount that contains the data directory
	links   procfs.NetDev
	podLink string // name prefix of Pod interfaces
}

func (m *host) collect(out *sink) {
	for _, collect := range []func(*sink) error{m.uname, m.cpu, m.load, m.memory, m.space, m.disks} {
		if err := collect(out); err != nil && !errors.Is(err, fs.ErrNotExist) {
			out.fail(err)
		}
	}
	for name, fams := range pressure {
		stat, err := m.proc.PSIStatsForResource(name)
		if err != nil {
			continue // the kernel does not support PSI
		}
		for i, line := range []*procfs.PSILine{stat.Some, stat.Full} {
			if fams[i] != nil && line != nil {
				out.emit(fams[i], float64(line.Total)/1e6)
			}
		}
	}
	for name, l := range m.links {
		if strings.HasPrefix(name, m.podLink) {
			continue
		}
		out.emit(linkReceived, float64(l.RxBytes), name)
		out.emit(linkSent, float64(l.TxBytes), name)
		out.emit(linkInDrops, float64(l.RxDropped), name)
		out.emit(linkOutDrops, float64(l.TxDropped), name)
		out.emit(linkInErrs, float64(l.RxErrors), name)
		out.emit(linkOutErrs, float64(l.TxErrors), name)
	}
}

func (m *host) uname(out *sink) error {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return err
	}
	text := func(b [65]byte) string { return unix.ByteSliceToString(b[:]) }
	out.emit(hostUname, 1, text(u.Sysname), text(u.Release), text(u.Version), text(u.Machine), text(u.Nodename))
	return nil
}

func (m *host) cpu(out *sink) error {
	stat, err := m.proc.Stat()
	if err != nil {
		return err
	}
	out.emit(hostBoot, float64(stat.BootTime))
	for n, c := range stat.CPU {
		cpu := strconv.FormatInt(n, 10)
		for mode, seconds := range map[string]float64{
			"user": c.User, "nice": c.Nice, "system": c.System, "idle": c.Idle, "iowait": c.Iowait, "irq": c.IRQ, "softirq": c.SoftIRQ, "steal": c.Steal,
		} {
			out.emit(hostCPU, seconds, cpu, mode)
		}
	}
	return nil
}

func (m *host) load(out *sink) error {
	load, err := m.proc.LoadAvg()
	if err != nil {
		return err
	}
	out.emit(hostLoad1, load.Load1)
	out.emit(hostLoad5, load.Load5)
	out.emit(hostLoad15, load.Load15)
	return nil
}

func (m *host) memory(out *sink) error {
	info, err := m.proc.Meminfo()
	if err != nil {
		return err
	}
	for f, bytes := range map[*family]*uint64{
		memoryTotal: info.MemTotalBytes, memoryAvailable: info.MemAvailableBytes, memoryFree: info.MemFreeBytes, memoryBuffers: info.BuffersBytes,
		memoryCached: info.CachedBytes, swapTotal: info.SwapTotalBytes, swapFree: info.SwapFreeBytes,
	} {
		if bytes != nil {
			out.emit(f, float64(*bytes))
		}
	}
	return nil
}

// space reports only the data directory's file system, because querying every mount could hang.
func (m *host) space(out *sink) error {
	var stat unix.Statfs_t
	if err := unix.Statfs(m.dataDir, &stat); err != nil {
		return err
	}
	labels := []string{m.mount.Source, m.mount.FSType, m.mount.MountPoint}
	size := float64(stat.Bsize)
	out.emit(diskSize, size*float64(stat.Blocks), labels...)
	out.emit(diskFree, size*float64(stat.Bfree), labels...)
	out.emit(diskAvail, size*float64(stat.Bavail), labels...)
	out.emit(diskFiles, float64(stat.Ffree), labels...)
	return nil
}

// findMount returns the mount that contains dir, which is the one with the longest matching mount
// point. If several mounts share that mount point, the last one wins.
func findMount(dir string) *procfs.MountInfo {
	best := &procfs.MountInfo{}
	if target, err := filepath.EvalSymlinks(dir); err == nil {
		dir = target
	}
	all, _ := procfs.GetMounts() // on error, the labels are empty
	for _, mount := range all {
		prefix := strings.TrimSuffix(mount.MountPoint, "/") + "/"
		if strings.HasPrefix(dir+"/", prefix) && len(mount.MountPoint) >= len(best.MountPoint) {
			best = mount
		}
	}
	return best
}

const sectorBytes = 512 // unit of /proc/diskstats, regardless of the disk

func (m *host) disks(out *sink) error {
	all, err := blockdevice.NewFS(procfs.DefaultMountPoint, "/sys")
	if err != nil {
		return err
	}
	stats, err := all.ProcDiskstats()
	if err != nil {
		return err
	}
	for _, d := range stats {
		if strings.HasPrefix(d.DeviceName, "loop") || strings.HasPrefix(d.DeviceName, "ram") {
			continue
		}
		out.emit(diskRead, float64(d.ReadSectors)*sectorBytes, d.DeviceName)
		out.emit(diskWrite, float64(d.WriteSectors)*sectorBytes, d.DeviceName)
		out.emit(diskBusy, float64(d.IOsTotalTicks)/1000, d.DeviceName)
	}
	return nil
}
