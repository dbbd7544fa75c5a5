package runc

import (
	"github.com/skein-dev/skein/internal/docker/containerstop"
	"github.com/skein-dev/skein/runtime/network"
)

// Connections returns the established TCP connections of a Pod that has its own network.
func (d *Driver) Connections(pod string) (incoming, outgoing []network.Connection, _ error) {
	if err := checkPod(pod); err != nil {
		return nil, nil, err
	}
	return d.namespaces.Connections(pod)
}

// Written returns the bytes that a Pod's processes, and the children that they have reaped, have written to
// files on disks. It does not use the cgroup's counters: v1 omits buffered writes, and v2 counts them only
// at writeback, and only with the io controller.
func (d *Driver) Written(pod string) (sum int64) {
	if checkPod(pod) != nil {
		return 0
	}

	pids := map[int]bool{}
	addProcesses(pids, d.groups.file(d.podCgroup(pod), "pids", ""))
	for pid := range pids {
		sum += containerstop.WrittenToDisk(pid)
	}
	return sum
}
