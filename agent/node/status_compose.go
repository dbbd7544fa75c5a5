package node

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/healthcheck"
)

// reasonStopped is the reason of the Ready condition of a Pod with a container that has failed and
// that its Docker restart policy leaves stopped.
const reasonStopped = "ContainerStopped"

// stopped returns the exit code of a container that its Docker restart policy leaves stopped.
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
			ready.Reason = reasonStopped
			ready.Message = fmt.Sprintf("container %s exited with code %d, and its restart policy leaves it stopped", name, code)
			return
		}
		if v.health[name].failing && healthcheck.IsDocker(v.pod, name) {
			ready.Reason = healthcheck.ReasonUnhealthy
		}
	}
}
