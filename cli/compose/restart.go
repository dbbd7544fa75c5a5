package compose

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
)

// restartAnnotation is the prefix of an annotation key that ends with a container's name. The value
// is the restart policy that the node applies to that container of a Deployment or DaemonSet.
// Without the annotation, the container is always restarted.
const restartAnnotation = "compose.skein.dev/restart."

// restartPolicy is the restart policy of a service.
type restartPolicy struct {
	condition string // "no", "on-failure", "always", or "" if unset
	retries   int    // for on-failure; 0 means unlimited
	key       []string
}

// serviceRestartPolicy returns the restart policy of a service. As in Compose,
// deploy.restart_policy overrides restart.
func serviceRestartPolicy(s types.ServiceConfig) restartPolicy {
	condition, count, _ := strings.Cut(s.Restart, ":")
	policy := restartPolicy{key: []string{"restart"}}
	policy.retries, _ = strconv.Atoi(count) // checkRestart refuses invalid counts
	if s.Deploy != nil && s.Deploy.RestartPolicy != nil {
		condition = s.Deploy.RestartPolicy.Condition
		policy = restartPolicy{key: []string{"deploy", "restart_policy"}}
		if n := s.Deploy.RestartPolicy.MaxAttempts; n != nil {
			policy.retries = int(min(*n, 1<<31-1))
		}
	}
	switch condition {
	case "no", "none":
		policy.condition = "no"
	case "on-failure":
		policy.condition = condition
	case "always", "any", "unless-stopped":
		policy.condition = "always"
	}
	return policy
}

// dockerRestartPolicy returns the policy that Compose gives to the containers of a service.
func dockerRestartPolicy(s types.ServiceConfig) (name string, maxRetries int) {
	policy := serviceRestartPolicy(s)
	written := s.Restart
	if s.Deploy != nil && s.Deploy.RestartPolicy != nil {
		written = s.Deploy.RestartPolicy.Condition
	}

	switch {
	case written == "unless-stopped":
		return written, 0
	case policy.condition == "on-failure":
		return policy.condition, policy.retries
	}
	return policy.condition, 0
}

// checkRestart refuses an unknown restart policy.
func (c *converter) checkRestart(s types.ServiceConfig) {
	name, retries, hasCount := strings.Cut(s.Restart, ":")
	_, err := strconv.ParseUint(retries, 10, 31)
	if !slices.Contains([]string{"", "no", "always", "on-failure", "unless-stopped"}, name) || hasCount && (name != "on-failure" || err != nil) {
		c.refuse(c.sources.at("services", s.Name, "restart"), `use "no", always, unless-stopped, on-failure or on-failure:NUMBER`, "restart: unknown policy %s", quote(s.Restart))
	}
	if s.Deploy == nil || s.Deploy.RestartPolicy == nil {
		return
	}
	if condition := s.Deploy.RestartPolicy.Condition; !slices.Contains([]string{"", "none", "no", "on-failure", "any", "always", "unless-stopped"}, condition) {
		c.refuse(c.sources.at("services", s.Name, "deploy", "restart_policy", "condition"), "use none, on-failure or any", "restart_policy: unknown condition %s", quote(condition))
	}
}

// runsOnce reports whether a service becomes a Job. It does if another service waits for its
// completion, or if it has restart "no" and nothing in the file indicates that it is a server. A
// scheduled service becomes a Job at each scheduled time.
func (c *converter) runsOnce(s types.ServiceConfig) bool {
	if isScheduled(s) {
		return true
	}
	needed := false
	for _, other := range c.project.Services {
		d, depends := other.DependsOn[s.Name]
		if depends && d.Condition == types.ServiceConditionCompletedSuccessfully {
			return true
		}
		needed = needed || depends
	}
	server := needed || len(s.Ports)+len(s.Expose) > 0 || s.HealthCheck != nil || s.GetScale() != 1 || s.Deploy != nil && s.Deploy.Mode == "global"
	return !server && serviceRestartPolicy(s).condition == "no"
}

// restart sets the restart policy of a service that is not a Job.
func (p *pod) restart(s types.ServiceConfig) {
	policy := serviceRestartPolicy(s)
	if policy.condition == "always" || p.c.runsOnce(p.group[0]) {
		return
	}
	// If a service has no restart policy, skein restarts it after a crash. Docker's default is
	// "no".
	value := "on-failure"
	if policy.condition == "no" {
		value = "no"
	} else if policy.retries > 0 {
		value += ":" + strconv.Itoa(policy.retries)
	}
	p.annotations[restartAnnotation+objectName(s.Name)] = value
}

// defaultJobRetries is the backoffLimit of a Job whose restart policy has no count. A limit is
// needed so that apply does not wait forever. The value is the Kubernetes default.
const defaultJobRetries = 6

// jobRetries returns the backoffLimit of a service that becomes a Job.
func (c *converter) jobRetries(s types.ServiceConfig) int {
	policy := serviceRestartPolicy(s)
	at := c.sources.at(append([]string{"services", s.Name}, policy.key...)...)
	switch {
	case policy.condition == "" || policy.condition == "no":
		return 0
	case policy.condition == "always":
		c.warn(at, "another service waits for %s to complete, so the awaited service is not restarted on success, and is "+
			"restarted at most %d times on failure", s.Name, defaultJobRetries)
	case policy.retries > 0:
		return policy.retries
	default:
		c.warn(at, "another service waits for %s to complete, so the awaited service is restarted at most %d times; use "+
			"on-failure:N to change the limit", s.Name, defaultJobRetries)
	}
	return defaultJobRetries
}

// defaultStopGrace is the time that Docker allows between the stop signal and SIGKILL.
const defaultStopGrace = types.Duration(10 * time.Second)
