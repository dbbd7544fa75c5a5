package agent

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/projectactivity"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/runc"
)

// A writeCounter is a driver that counts the bytes that Pods write.
type writeCounter interface{ Written(pod string) int64 }

var _ writeCounter = (*runc.Driver)(nil)

func (a *Agent) newActivityReporter() *projectactivity.Reporter {
	return &projectactivity.Reporter{Network: a.dataplane, Usage: a.driver.Usage, Written: a.podWritten, Logs: a.driver.Logs}
}

func (a *Agent) podWritten(pod string) int64 {
	driver, counts := a.driver.(writeCounter)
	if !counts {
		return 0
	}
	return driver.Written(pod)
}

func (a *Agent) podSockets(pod string) (incoming, outgoing []network.Connection, _ error) {
	driver, isRunc := a.driver.(*runc.Driver)
	if !isRunc {
		return nil, nil, nil
	}
	return driver.Connections(pod)
}

func (a *Agent) podResolv(pod *corev1.Pod) string {
	return containerspec.Resolv(pod, containerspec.NodeContext{ClusterDNS: true, Resolv: a.cfg.Host.Resolv})
}
