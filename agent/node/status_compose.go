package node

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/healthcheck"
	"github.com/skein-dev/skein/agent/object"
)

// stopped returns the exit code of the named container. ok is true if the container has exited and
// its Docker restart policy does not restart it.
func (v view) stopped(name string) (exitCode int, ok bool) {
	attempts := containerspec.Attempts(name, v.statuses)
	for _, m := range containerspec.Members(v.pod) {
		if m.Name == name && len(attempts) > 0 && containerspec.StaysStopped(v.pod, m, attempts[0]) {
			return attempts[0].ExitCode, true
		}
	}
	return 0, false
}

// explainCompose sets the reason of a false Ready condition if a container of a Compose service is
// stopped or unhealthy. "skein apply" stops waiting for such a Pod.
func (v view) explainCompose(ready *corev1.PodCondition, unready []string) {
	for _, name := range unready {
		if code, ok := v.stopped(name); ok {
			ready.Reason = object.ReasonStopped
			ready.Message = fmt.Sprintf("container %s exited with code %d, and its restart policy leaves it stopped", name, code)
			if containerspec.Attempts(name, v.statuses)[0].Stale {
				ready.Message = fmt.Sprintf("the node has rebooted, and the restart policy of container %s leaves it stopped", name)
			}
			return
		}
		if v.health[name].failing && healthcheck.IsDocker(v.pod, name) {
			ready.Reason = object.ReasonUnhealthy
		}
	}
}
