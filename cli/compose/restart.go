package compose

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
)

// restartAnnotation, followed by a container's name, holds the restart policy that the node applies
// to a container of a Deployment or DaemonSet. Without it the container is always restarted.
const restartAnnotation = "compose.skein.dev/restart."

// A restartPolicy is the restart policy of a service.
type restartPolicy struct {
	when    string // "" if the file has none, else "no", "on-failure" or "always"
	retries int    // with on-failure; 0 is unlimited
	key     []string
}

// restartOf returns the policy of a service. As in Compose, deploy.restart_policy overrides restart.
func restartOf(s types.ServiceConfig) restartPolicy {
	when, count, _ := strings.Cut(s.Restart, ":")
	policy := restartPolicy{key: []string{"restart"}}
	policy.retries, _ = strconv.Atoi(count) // checkRestart refuses other text
	if s.Deploy != nil && s.Deploy.RestartPolicy != nil {
		when, policy = s.Deploy.RestartPolicy.Condition, restartPolicy{key: []string{"deploy", "restart_policy"}}
		if n := s.Deploy.RestartPolicy.MaxAttempts; n != nil {
			policy.retries = int(min(*n, 1<<31-1))
		}
	}
	switch when {
	case "no", "none":
		policy.when = "no"
	case "on-failure":
		policy.when = when
	case "always", "any", "unless-stopped":
		policy.when = "always"
	}
	return policy
}

// checkRestart refuses a restart policy that does not exist.
func (c *converter) checkRestart(s types.ServiceConfig) {
	name, retries, counted := strings.Cut(s.Restart, ":")
	_, err := strconv.ParseUint(retries, 10, 31)
	if !slices.Contains([]string{"", "no", "always", "on-failure", "unless-stopped"}, name) || counted && (name != "on-failure" || err != nil) {
		c.refuse(c.sources.at("services", s.Name, "restart"), `write "no", always, unless-stopped, on-failure or on-failure:NUMBER`, "restart: there is no %s", quote(s.Restart))
	}
	if s.Deploy == nil || s.Deploy.RestartPolicy == nil {
		return
	}
	if when := s.Deploy.RestartPolicy.Condition; !slices.Contains([]string{"", "none", "no", "on-failure", "any", "always", "unless-stopped"}, when) {
		c.refuse(c.sources.at("services", s.Name, "deploy", "restart_policy", "condition"), "write none, on-failure or any", "restart_policy: there is no condition %s", quote(when))
	}
}

// runsOnce reports whether a service becomes a Job: another service waits for its completion, or it
// has restart "no" and nothing in the file marks it as a server.
func (c *converter) runsOnce(s types.ServiceConfig) bool {
	needed := false
	for _, other := range c.project.Services {
		d, depends := other.DependsOn[s.Name]
		if depends && d.Condition == types.ServiceConditionCompletedSuccessfully {
			return true
		}
		needed = needed || depends
	}
	server := needed || len(s.Ports)+len(s.Expose) > 0 || s.HealthCheck != nil || s.GetScale() != 1 || s.Deploy != nil && s.Deploy.Mode == "global"
	return !server && restartOf(s).when == "no"
}

// restart sets the restart policy of a service that is not a Job.
func (p *pod) restart(s types.ServiceConfig) {
	policy := restartOf(s)
	if policy.when == "always" || p.c.runsOnce(p.group[0]) {
		return
	}
	if p.c.oldCluster {
		if policy.when != "" {
			p.c.warn(p.at(s, policy.key...), "%s is restarted whenever it exits, because some nodes have an older build", s.Name)
		}
		return
	}
	// Docker's default is "no". Here a service without a policy is restarted after a crash.
	value := "on-failure"
	if policy.when == "no" {
		value = "no"
	} else if policy.retries > 0 {
		value += ":" + strconv.Itoa(policy.retries)
	}
	p.annotations[restartAnnotation+objectName(s.Name)] = value
}

// defaultJobRetries limits a policy without a count, so that apply ends. It is Kubernetes' default.
const defaultJobRetries = 6

// jobRetries returns the backoffLimit of a service that becomes a Job.
func (c *converter) jobRetries(s types.ServiceConfig) int {
	policy := restartOf(s)
	at := c.sources.at(append([]string{"services", s.Name}, policy.key...)...)
	switch {
	case policy.when == "" || policy.when == "no":
		return 0
	case policy.when == "always":
		c.warn(at, "another service waits for %s to complete, so it is not restarted after it succeeds, and at most %d times if it fails", s.Name, defaultJobRetries)
	case policy.retries > 0:
		return policy.retries
	default:
		c.warn(at, "another service waits for %s to complete, so it is restarted at most %d times; set another limit with on-failure:N", s.Name, defaultJobRetries)
	}
	return defaultJobRetries
}

// defaultStopGrace is the time that Docker allows between the stop signal and SIGKILL.
const defaultStopGrace = types.Duration(10 * time.Second)
