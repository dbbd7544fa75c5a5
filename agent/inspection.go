package agent

import (
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/node/dockerguard"
	"github.com/skein-dev/skein/agent/node/inspect"
)

// openInspection lets the leader examine this node's Pods.
func (a *Agent) openInspection() {
	a.api.Inspection.NodesFor = a.leader.NodesFor
	a.api.Inspection.LocalActivity = a.newActivityReporter()
	a.api.Inspection.LocalOverlays = a.node.Overlays()
	sandboxes := dockerguard.Sandboxes{Guard: a.dockerGuard, Pods: a.driver, PodAddress: a.node.PodAddress}
	a.api.Inspection.Local = &inspect.Inspector{
		Sandboxes: sandboxes, Address: sandboxes.Address, Ensure: a.images.Ensure, Unpack: a.store.Unpack, Keep: a.node.KeepImage,
	}
}

func (a *Agent) inspector() releases.Inspector { return a.api.Inspection }

func (a *Agent) dataWorkOn(namespace string, claims []string) string {
	return a.api.DataWorkOn(namespace, claims)
}
