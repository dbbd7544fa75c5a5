package runc

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
)

const (
	sharesPerCore = 1024 // the default weight of a cgroup, in v1 shares

	// minPodShares equals the smallest weight of cgroup v2. The kernel divides a cgroup's weight
	// among the CPUs by the load of its children. While the router runs on one CPU, a Pod with a much
	// smaller weight therefore competes with almost no weight on another.
	minPodShares = 10

	// maxNodeCores leaves the agent and the host's services at least a fifth of the CPU time that
	// they compete for with the Pods.
	maxNodeCores = 4
)

// podShares returns the weight of a Pod that requests the given millicores.
func podShares(milli int64) uint64 { return max(cpuShares(milli), minPodShares) }

// nodeShares returns the weight of the cgroup that holds the Pods, the router and the mirror process.
// With the default weight, all of them together would get as much CPU time as the agent's backups,
// or as one login session. Nice values have no effect between cgroups.
func nodeShares(cores int) uint64 { return uint64(min(cores, maxNodeCores)) * sharesPerCore }

// setNodeWeight sets the weight of the Pods' parent cgroup, if that exists. The Pods run without it,
// so a failure is only logged.
func (d *Driver) setNodeWeight() {
	err := d.groups.setWeight(d.cfg.CgroupParent, nodeShares(runtime.NumCPU()))

	// The parent is nested if several nodes share a host, as in a lab. Each of their agents competes
	// with the outermost cgroup, so that one needs the weight of all nodes.
	for group := filepath.Dir(filepath.Clean(d.cfg.CgroupParent)); group != "/"; group = filepath.Dir(group) {
		shares := max(d.groups.childShares(group), sharesPerCore)
		err = errors.Join(err, d.groups.setWeight(group, min(shares, maxShares)))
	}
	if err != nil {
		d.log.Warn("cannot set the CPU weight of the Pods' parent cgroup", "err", err)
	}
}

// adoptWeights corrects the weights that an older agent has set.
func (d *Driver) adoptWeights() {
	d.setNodeWeight()

	pods, err := d.podsOnDisk()
	for _, pod := range pods {
		if s, readErr := d.sandbox(pod); readErr == nil { // an incomplete sandbox has no containers
			err = errors.Join(err, d.groups.setWeight(d.podCgroup(pod), podShares(s.CPUShares)))
		}
	}
	if err != nil {
		d.log.Warn("cannot set the CPU weights of running Pods", "err", err)
	}
}

// childShares returns the total weight of a cgroup's children, in v1 shares.
func (c *cgroups) childShares(group string) uint64 {
	name := "cpu.shares"
	if c.unified {
		name = "cpu.weight"
	}
	paths, _ := filepath.Glob(c.file(filepath.Join(group, "*"), "cpu", name))

	var total uint64
	for _, path := range paths {
		text, _ := os.ReadFile(path) // a deleted cgroup counts as zero
		weight, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
		total += weight
	}
	if c.unified {
		return total * sharesPerCore / 100
	}
	return total
}
