package sysinfo

import (
	"fmt"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/runtime/disk"
)

// DiskUse returns a function that reports the used and total bytes of dir's file system, as df
// does.
func DiskUse(dir string) func() (used, total uint64, err error) {
	return func() (uint64, uint64, error) {
		var fs unix.Statfs_t
		if err := unix.Statfs(dir, &fs); err != nil {
			return 0, 0, fmt.Errorf("get file system size of %s: %w", dir, err)
		}
		used, total := disk.InUse(&fs)
		return used, total, nil
	}
}

// Thresholds at which a node accepts no more Pods. As in Kubernetes, they leave a small reserve of
// disk and memory.
const (
	diskFull   = 1000 - 10*headroom.PressurePercent // thousandths in use
	memoryFull = 970
)

// Pressures returns a node's resource shortages and problems, as messages by condition type.
// diskUsed and memoryUsed are in thousandths. diskProblems comes from a disk.Disk.
func Pressures(diskUsed, memoryUsed uint16, diskProblems map[string]string) map[string]string {
	out := map[string]string{}
	if diskUsed >= diskFull {
		out[string(corev1.NodeDiskPressure)] = fmt.Sprintf("the data directory's disk is %.1f%% full", float64(diskUsed)/10)
	}
	if memoryUsed >= memoryFull {
		out[string(corev1.NodeMemoryPressure)] = fmt.Sprintf("%.1f%% of memory is in use", float64(memoryUsed)/10)
	}
	kinds := map[string]corev1.NodeConditionType{
		disk.Full: corev1.NodeDiskPressure, disk.ReadOnly: object.NodeDiskReadOnly,
		disk.Failing: object.NodeDiskFailing, disk.Slow: object.NodeDiskSlow,
	}
	for kind, why := range diskProblems {
		out[string(kinds[kind])] = why
	}
	return out
}
