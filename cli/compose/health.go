package compose

import (
	"cmp"
	"math"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// healthAnnotation is the prefix of an annotation key that ends with a container's name. The value
// is the start period and the start interval of the container's health check. The annotation also
// makes the node report when the container is unhealthy.
const healthAnnotation = "compose.skein.dev/healthcheck."

// healthcheck returns the health check of a service, or nil. As in Docker, a field that the file
// leaves unset takes the image's value or, failing that, the default.
func (c *converter) healthcheck(s types.ServiceConfig) *Healthcheck {
	file := cmp.Or(s.HealthCheck, &types.HealthCheckConfig{})
	if file.Disable {
		return nil
	}
	fromImage := func(field autoupdate.Field) Healthcheck {
		if image := c.image(s, field); image != nil {
			return *image.Healthcheck
		}
		return Healthcheck{}
	}

	test := []string(file.Test)
	if len(test) == 0 {
		test = fromImage(autoupdate.HealthTest).Test
	}
	if len(test) == 0 || test[0] == "NONE" {
		return nil
	}

	h := fromImage(autoupdate.HealthTiming)
	h.Test = test
	merge := func(file *types.Duration, image, fallback time.Duration) time.Duration {
		if file != nil && *file > 0 {
			return time.Duration(*file)
		}
		return cmp.Or(image, fallback)
	}
	h.Interval = merge(file.Interval, h.Interval, 30*time.Second)
	h.Timeout = merge(file.Timeout, h.Timeout, 30*time.Second)
	h.StartPeriod = merge(file.StartPeriod, h.StartPeriod, 0)
	h.StartInterval = merge(file.StartInterval, h.StartInterval, 5*time.Second)
	if file.Retries != nil && *file.Retries > 0 {
		h.Retries = int64(min(*file.Retries, math.MaxInt32))
	}
	h.Retries = min(cmp.Or(h.Retries, 3), math.MaxInt32)
	return &h
}

// maxDuration returns the longest time that the check can take to report healthy or unhealthy,
// capped at one day.
func (h *Healthcheck) maxDuration() time.Duration {
	total := h.StartPeriod.Seconds() + float64(h.Retries)*(h.Interval.Seconds()+h.Timeout.Seconds())
	return time.Duration(min(total, 24*60*60)) * time.Second
}

// probe returns the readiness probe of a service, or nil. As in Docker, a failing check never
// restarts the container.
func (p *pod) probe(s types.ServiceConfig) *corev1.Probe {
	h := p.c.healthcheck(s)
	if h == nil {
		return nil
	}
	command := h.Test // unlike for a container's command, the node expands no $(NAME)
	switch h.Test[0] {
	case "CMD":
		command = h.Test[1:]
	case "CMD-SHELL":
		command = []string{"/bin/sh", "-c", strings.Join(h.Test[1:], " ")}
	}
	if len(command) == 0 {
		p.c.refuse(p.at(s, "healthcheck", "test"), "", "the healthcheck test is empty")
		return nil
	}
	p.annotations[healthAnnotation+objectName(s.Name)] = h.StartPeriod.String() + "," + h.StartInterval.String()
	return &corev1.Probe{
		ProbeHandler:     corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: command}},
		PeriodSeconds:    toInt32(seconds(h.Interval)),
		TimeoutSeconds:   toInt32(seconds(h.Timeout)),
		FailureThreshold: toInt32(h.Retries),
	}
}

// checkHealthy refuses a dependency on the health of a service that has no health check. "docker
// compose up" also fails in that case.
func (c *converter) checkHealthy(s types.ServiceConfig) {
	for _, name := range sortedKeys(s.DependsOn) {
		other, active := c.project.Services[name]
		d := s.DependsOn[name]
		at := c.sources.at("services", s.Name, "depends_on", name)
		switch {
		case !active || d.Condition != types.ServiceConditionHealthy || c.healthcheck(other) != nil:
		case c.image(other) == nil:
			c.warn(at, "%s waits until %s is healthy, but the file has no healthcheck for that service and its image was not inspected", s.Name, name)
		case d.Required:
			c.refuse(at, "add a healthcheck to "+name+", or use condition: service_started", "%s waits until %s is healthy, but that service has no health check in the Compose file or in its image", s.Name, name)
		default:
			c.warn(at, "%s has no health check, so %s waits only until that service has started", name, s.Name)
		}
	}
}

// addIfInit adds container as an init container if another service in the same Pod waits for s to
// become healthy or to complete. For example, a program whose traffic goes through a VPN must not
// start before the VPN is up. It reports whether the container was added.
func (p *pod) addIfInit(s types.ServiceConfig, container corev1.Container) bool {
	for _, other := range p.group {
		switch condition := other.DependsOn[s.Name].Condition; {
		case condition == types.ServiceConditionHealthy && container.ReadinessProbe != nil:
			container.StartupProbe = new(*container.ReadinessProbe)
			container.StartupProbe.FailureThreshold = 1_000_000 // never restart the container for starting slowly
			container.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
		case condition == types.ServiceConditionCompletedSuccessfully && s.Name != p.group[0].Name:
			container.ReadinessProbe = nil
			container.Lifecycle = nil
		default:
			continue
		}
		p.initContainers = append(p.initContainers, container)
		return true
	}
	return false
}
