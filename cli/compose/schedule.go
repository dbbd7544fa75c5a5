package compose

import (
	"context"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// scheduleKey is the key in a service's x-skein that makes the service a CronJob.
const scheduleKey = "schedule"

// Scheduled is the value of [Component] on the CronJob of a scheduled service, and on its Jobs and
// Pods.
const Scheduled = "scheduled"

// IsScheduled reports whether the object is the CronJob of a scheduled service.
func (o Object) IsScheduled() bool {
	return o.Fields["kind"] == "CronJob" && nestedObject(o.Fields, "metadata", "labels")[Component] == Scheduled
}

// Template returns the Pod template of a workload, or nil.
func (o Object) Template() map[string]any {
	if o.Fields["kind"] == "CronJob" {
		return nestedObject(o.Fields, "spec", "jobTemplate", "spec", "template")
	}
	return nestedObject(o.Fields, "spec", "template")
}

func serviceOptions(s types.ServiceConfig) map[string]any {
	options, _ := s.Extensions[extensionKey].(map[string]any)
	return options
}

func isScheduled(s types.ServiceConfig) bool {
	_, ok := serviceOptions(s)[scheduleKey]
	return ok
}

// enableScheduled enables the scheduled services that are in inactive profiles, and returns those
// profiles. The other services of the profiles stay disabled.
func enableScheduled(p *types.Project) (profiles []string) {
	for name, s := range p.DisabledServices {
		if isScheduled(s) {
			profiles = append(profiles, s.Profiles...)
			p.Services[name] = s
			delete(p.DisabledServices, name)
		}
	}
	return profiles
}

// enableAndCheckScheduled is like enableScheduled, but also checks that the volumes, networks and
// other things that the services name are defined. compose-go checks only active profiles.
func enableAndCheckScheduled(ctx context.Context, settings *loadSettings, p *types.Project) error {
	profiles := enableScheduled(p)
	if len(profiles) == 0 {
		return nil
	}
	_, err := loadWith(ctx, settings, loader.WithProfiles(slices.Concat(p.Profiles, profiles)))
	return err
}

// checkSchedules refuses the settings that contradict a schedule.
func (c *converter) checkSchedules() {
	for _, name := range c.project.ServiceNames() {
		if s := c.project.Services[name]; isScheduled(s) {
			c.checkScheduled(s)
		}
	}
	c.refused = append(c.refused, c.sources.scheduledDependencies(c.project)...)
}

// scheduledDependencies returns a refusal for each dependency on a scheduled service.
func (s *sources) scheduledDependencies(p *types.Project) (notes []Note) {
	for _, name := range p.ServiceNames() {
		for _, other := range sortedKeys(p.Services[name].DependsOn) {
			if isScheduled(p.Services[other]) {
				notes = append(notes, Note{
					At: s.at("services", name, "depends_on", other), Text: name + " cannot depend on " + other + ", which runs on a schedule",
					Hint: "remove the dependency, or the schedule",
				})
			}
		}
	}
	return notes
}

// explainScheduledDependency returns the dependencies on scheduled services as [Refusals], or loadErr
// if there are none. compose-go calls such a service undefined if its profile is inactive.
func (s *sources) explainScheduledDependency(ctx context.Context, settings *loadSettings, loadErr error) error {
	if p, err := loadUnresolved(ctx, settings); err == nil {
		if notes := s.scheduledDependencies(p); len(notes) > 0 {
			return Refusals(notes)
		}
	}
	return loadErr
}

func (c *converter) checkScheduled(s types.ServiceConfig) {
	at := func(path ...string) string { return c.sources.at(append([]string{"services", s.Name}, path...)...) }
	if len(s.Ports) > 0 {
		c.refuse(at("ports"), `remove the key; if the service inherits it, write "ports: !reset []"`, "%s runs on a schedule, so it cannot publish ports", s.Name)
	}
	if strings.HasPrefix(s.NetworkMode, types.ServicePrefix) {
		c.refuse(at("network_mode"), "remove the key", "%s runs on a schedule, so it cannot share the network of another service", s.Name)
	}

	const hint = "remove the key; to keep Docker from starting the service, put it in a profile"
	switch {
	case isGlobal(s):
		c.refuse(at("deploy", "mode"), hint, "%s runs on a schedule, so it cannot be global", s.Name)
	case s.GetScale() == 1:
	case s.Scale != nil:
		c.refuse(at("scale"), hint, "%s runs on a schedule, so it cannot have %d replicas", s.Name, s.GetScale())
	default:
		c.refuse(at("deploy", "replicas"), hint, "%s runs on a schedule, so it cannot have %d replicas", s.Name, s.GetScale())
	}

	for _, other := range sortedKeys(s.DependsOn) {
		if disabled, ok := c.project.DisabledServices[other]; ok && s.DependsOn[other].Required {
			c.refuse(at("depends_on", other), "add --profile "+disabled.Profiles[0]+", or remove the dependency",
				"%s runs on a schedule and depends on %s, whose profile is not active", s.Name, other)
		}
	}
}

// parseSchedule splits a schedule such as "TZ=Europe/Berlin 0 3 * * *". It checks only the form; the
// server checks the fields and the time zone.
func parseSchedule(value any) (schedule, zone string, ok bool) {
	text, _ := value.(string)
	words := strings.Fields(text)
	if len(words) == 0 {
		return "", "", false
	}
	if name, hasZone := strings.CutPrefix(strings.TrimPrefix(words[0], "CRON_"), "TZ="); hasZone {
		zone = name
		words = words[1:]
	}

	const cronFields = 5
	schedule = strings.Join(words, " ")
	return schedule, zone, len(words) == cronFields || strings.HasPrefix(schedule, "@")
}

// cronJob adds the CronJob for a scheduled service. It gets no Service, because no other service can
// depend on it.
func (c *converter) cronJob(p *pod, template corev1.PodTemplateSpec) {
	s := p.group[0]
	at := c.sources.at("services", s.Name, extensionKey, scheduleKey) // also for the server's messages
	schedule, zone, ok := parseSchedule(serviceOptions(s)[scheduleKey])
	if !ok {
		c.refuse(at, `for example, "0 3 * * *", "TZ=Europe/Berlin 0 3 * * *" or "@hourly"`,
			"%s.%s must be a cron schedule with five fields: minute, hour, day of the month, month and weekday", extensionKey, scheduleKey)
	}

	// "always" is often inherited from a server. A failed run then waits for the next scheduled time.
	retries := 0
	if policy := serviceRestartPolicy(s); policy.condition == "on-failure" {
		retries = policy.retries
		if retries == 0 {
			retries = defaultJobRetries
		}
	}

	labels := func() map[string]string {
		labels := c.labels(p.app)
		labels[Component] = Scheduled
		return labels
	}
	template.Labels[Component] = Scheduled
	cronJob := &batchv1.CronJob{ObjectMeta: c.meta(p.app, labels()), Spec: batchv1.CronJobSpec{
		Schedule:          schedule,
		TimeZone:          optional(zone),
		ConcurrencyPolicy: batchv1.ForbidConcurrent,
		JobTemplate:       batchv1.JobTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels()}, Spec: jobSpec(template, retries)},
	}}
	c.put(at, "batch/v1", "CronJob", cronJob).markWorkload(p, &cronJob.Spec.JobTemplate.Spec.Template)
}

// nameScheduleOption replaces the paths of a CronJob's fields in a server's message with the option
// that sets them.
func nameScheduleOption(message string) string {
	const option = " " + extensionKey + "." + scheduleKey + ":"
	return strings.NewReplacer(" spec.schedule:", option, " spec.timeZone:", option).Replace(message)
}
