package agent

import (
	"time"

	"github.com/skein-dev/skein/agent/bootstrap"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/sysinfo"
	"github.com/skein-dev/skein/agent/object"
)

// machine reads what this machine is and has.
func machine(cfg Config) (containerspec.Machine, error) {
	m, err := sysinfo.Read(sysinfo.Config{
		DataDir: cfg.DataDir, Pods: cfg.PodLimit, Labels: cfg.Labels, Version: cfg.Version, RuncVersion: cfg.RuncVersion,
	})
	m.Missing = bootstrap.MissingPrerequisites(cfg.preflight(), cfg.Logger)
	return m, err
}

// pressures names what this machine is short of, or what is wrong with it, by the type
// of the condition that says so.
func (a *Agent) pressures() map[string]string {
	load := a.load.Load()
	return sysinfo.Pressures(uint16(load.Disk), uint16(load.Memory), a.disk.Troubles())
}

// How often the disks are touched to which nobody writes: while Pods run here, which may
// write at any time, and while none does.
const (
	touchWithPods = 5 * time.Second
	touchWithout  = time.Minute
)

func (a *Agent) touchPace() time.Duration {
	if len(a.replica.Store().List(object.KindPod, "", object.NodeIndex(a.cfg.Name))) > 0 {
		return touchWithPods
	}
	return touchWithout
}
