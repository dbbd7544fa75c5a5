package agent

import (
	"time"

	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/sysinfo"
	"github.com/skein-dev/skein/agent/object"
)

// readHostInfo returns the host's properties and capacity.
func readHostInfo(cfg Config) (containerspec.Machine, error) {
	m, err := sysinfo.Read(sysinfo.Config{
		DataDir: cfg.DataDir, Pods: cfg.PodLimit, Labels: cfg.Labels, Version: cfg.Version, RuncVersion: cfg.RuncVersion,
	})
	m.Missing = bootstrap.MissingPrerequisites(cfg.preflight(), cfg.Logger)
	return m, err
}

// pressures returns the host's resource shortages and disk problems, keyed by Node condition type.
func (a *Agent) pressures() map[string]string {
	load := a.load.Load()
	return sysinfo.Pressures(uint16(load.Disk), uint16(load.Memory), a.disk.Problems())
}

// Intervals at which an otherwise idle disk is probed with a write. The interval is shorter while
// the node has Pods, because Pods may write at any time.
const (
	touchIntervalWithPods = 5 * time.Second
	touchIntervalIdle     = time.Minute
)

func (a *Agent) touchInterval() time.Duration {
	if len(a.replica.Store().List(object.KindPod, "", object.NodeIndex(a.cfg.Name))) > 0 {
		return touchIntervalWithPods
	}
	return touchIntervalIdle
}
