package batch

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schedule"
	"github.com/skein-dev/skein/agent/object/schema"
)

// maxCronJobNameLen is the maximum length of a CronJob's name. Job names add a dash and a
// timestamp.
const maxCronJobNameLen = 52

// CronJobKind describes CronJobs.
func CronJobKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "CronJob", APIVersion: "batch/v1", Short: "cj", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteOwned, Writer: kind.RoleEdit, Awaits: kind.Yes, OnDrain: kind.DrainNothing,
		Without: "Selectable Immutable Index Scale Selector Ended",
		Fields:  slices.Concat(cronJobRules, JobSpecFields("spec.jobTemplate.spec")),
		Pods:    kind.PodTraits{Serve: kind.No, RollOut: kind.No, Adopted: kind.No, NamedOnce: kind.No},
	}, kind.Parts[batchv1.CronJob]{
		Columns: cronJobColumns, Default: defaultCronJob, Validate: validateCronJob,
		Spec:   func(c *batchv1.CronJob) any { return &c.Spec },
		Status: func(next, old *batchv1.CronJob) { next.Status = old.Status },
		PodTemplate: func(c *batchv1.CronJob) kind.PodTemplate {
			t := &c.Spec.JobTemplate.Spec.Template
			return kind.PodTemplate{Path: "spec.jobTemplate.spec.template", Meta: &t.ObjectMeta, Spec: &t.Spec}
		},
		Health: cronJobHealth, Progress: cronJobProgress, Explain: explainCronJob,
		// The schedule resumes from the time of the restore, so past runs are not repeated.
		RestoreStatus: func(next, saved *batchv1.CronJob) {
			next.Status = saved.Status
			next.Status.Active = nil
		},
		Suspend: func(c *batchv1.CronJob) **bool { return &c.Spec.Suspend },
		Runs: func(c *batchv1.CronJob, pods []*corev1.Pod, now time.Time) ([]string, [][]string) {
			return CronRunColumns, CronRunRows(c, pods, now)
		},
		WarnOnCreate: func(c *batchv1.CronJob, _ []*corev1.Event) []string {
			return append(warnMisleadingSteps(c), warnNeverDue(c)...)
		},
		WarnOnUpdate: warnCronJobChanged, Preview: previewCronJob,
	})
}

var cronJobRules = []schema.Rule{
	schema.Accept(
		"spec.schedule", "spec.timeZone", "spec.startingDeadlineSeconds", "spec.concurrencyPolicy", "spec.suspend",
		"spec.successfulJobsHistoryLimit", "spec.failedJobsHistoryLimit", "spec.jobTemplate.metadata.labels", "spec.jobTemplate.metadata.annotations",
	),
	schema.ClusterSets("spec.jobTemplate.metadata.name"), // kubectl sets it, but Job names ignore it
	schema.Ignore("Jobs are created in the CronJob's namespace and named after it, with a timestamp suffix",
		"spec.jobTemplate.metadata.generateName", "spec.jobTemplate.metadata.namespace"),
	schema.Ignore("as in Kubernetes, a Job gets only the labels and annotations of its template", "spec.jobTemplate.metadata.finalizers"),
	schema.ClusterSets("status",
		"spec.jobTemplate.metadata.uid", "spec.jobTemplate.metadata.resourceVersion", "spec.jobTemplate.metadata.generation",
		"spec.jobTemplate.metadata.creationTimestamp", "spec.jobTemplate.metadata.deletionTimestamp", "spec.jobTemplate.metadata.deletionGracePeriodSeconds",
		"spec.jobTemplate.metadata.ownerReferences", "spec.jobTemplate.metadata.managedFields", "spec.jobTemplate.metadata.selfLink"),
}

func defaultCronJob(c *batchv1.CronJob) {
	if c.Spec.ConcurrencyPolicy == "" {
		c.Spec.ConcurrencyPolicy = batchv1.AllowConcurrent
	}
	schema.SetDefault(&c.Spec.Suspend, false)
	schema.SetDefault(&c.Spec.SuccessfulJobsHistoryLimit, 3)
	schema.SetDefault(&c.Spec.FailedJobsHistoryLimit, 1)
	DefaultJobSpec(&c.Spec.JobTemplate.Spec)
}

func validateCronJob(p *schema.Problems, c *batchv1.CronJob) {
	if len(c.Name) > maxCronJobNameLen {
		p.Add("metadata.name", "has %d characters; the limit for a CronJob is %d, because Job names add a timestamp", len(c.Name), maxCronJobNameLen)
	}
	s := &c.Spec
	zone := time.UTC
	if s.TimeZone != nil {
		var known bool
		if zone, known = schedule.Zone(*s.TimeZone); !known || *s.TimeZone == "" {
			zone = time.UTC
			hint := "use a name such as Europe/Berlin, or omit it for UTC"
			if near := schema.NearestName(*s.TimeZone, schedule.ZoneNames()); near != "" {
				hint = "did you mean " + near + "?"
			}
			p.Hint("spec.timeZone", hint, "unknown time zone %q", schema.Clip(*s.TimeZone))
		}
	}
	var parseErr *schedule.Error
	if s.Schedule == "" {
		p.Hint("spec.schedule", `set a cron schedule, such as "0 3 * * *"`, "is required")
	} else if _, err := schedule.Parse(s.Schedule, zone); errors.As(err, &parseErr) {
		p.Hint("spec.schedule", parseErr.Hint, "%s", parseErr.Msg)
	}
	p.OneOf("spec.concurrencyPolicy", string(s.ConcurrencyPolicy), string(batchv1.AllowConcurrent), string(batchv1.ForbidConcurrent), string(batchv1.ReplaceConcurrent))
	if d := s.StartingDeadlineSeconds; d != nil {
		p.Between("spec.startingDeadlineSeconds", *d, 0, 1<<31-1)
	}
	p.Between("spec.successfulJobsHistoryLimit", int64(*s.SuccessfulJobsHistoryLimit), 0, 1000)
	p.Between("spec.failedJobsHistoryLimit", int64(*s.FailedJobsHistoryLimit), 0, 1000)
	p.Labels(s.JobTemplate.Labels, "spec.jobTemplate.metadata.labels")
	ValidateJobSpec(p, &s.JobTemplate.Spec, "spec.jobTemplate.spec")
}

// ScheduleOf returns a CronJob's parsed schedule.
func ScheduleOf(c *batchv1.CronJob) (*schedule.Schedule, error) {
	name := ""
	if c.Spec.TimeZone != nil {
		name = *c.Spec.TimeZone
	}
	zone, known := schedule.Zone(name)
	if !known {
		return nil, fmt.Errorf("unknown time zone %q", name)
	}
	s, err := schedule.Parse(c.Spec.Schedule, zone)
	if err != nil {
		return nil, err
	}
	return s.StartingAt(c.CreationTimestamp.Time), nil
}

// Suspended reports whether a CronJob is suspended.
func Suspended(c *batchv1.CronJob) bool { return c.Spec.Suspend != nil && *c.Spec.Suspend }

// NextText formats times, or returns "never" if there are none. It includes weekdays so that the
// user can see that "0 4 13 * 5" runs on every Friday and on every 13th, not only on Friday the
// 13th.
func NextText(times []time.Time) string {
	if len(times) == 0 {
		return "never"
	}
	out := make([]string, len(times))
	for i, t := range times {
		out[i] = t.Format("Mon 2006-01-02 15:04")
	}
	out[len(out)-1] += " " + zoneText(times[0])
	return strings.Join(out, ", ")
}

func zoneText(t time.Time) string { return strings.ReplaceAll(t.Location().String(), "_", " ") }

var cronJobColumns = []kind.ColumnOf[batchv1.CronJob]{
	kind.NameColumn[batchv1.CronJob](),
	{Name: "Schedule", Cell: func(c *batchv1.CronJob, _ *kind.TableOptions) string { return c.Spec.Schedule }},
	{Name: "Timezone", Cell: func(c *batchv1.CronJob, _ *kind.TableOptions) string {
		if c.Spec.TimeZone == nil {
			return kind.None
		}
		return *c.Spec.TimeZone
	}},
	{Name: "Suspend", Cell: func(c *batchv1.CronJob, _ *kind.TableOptions) string {
		return map[bool]string{true: "True", false: "False"}[Suspended(c)]
	}},
	{Name: "Active", Type: kind.Integer, Cell: func(c *batchv1.CronJob, _ *kind.TableOptions) string { return fmt.Sprint(len(c.Status.Active)) }},
	{Name: "Last Schedule", Kubernetes: lastScheduleAge, Cell: func(c *batchv1.CronJob, _ *kind.TableOptions) string {
		if c.Status.LastScheduleTime == nil {
			return kind.None
		}
		return kind.Stamp(c.Status.LastScheduleTime.Time)
	}},
	kind.AgeColumn[batchv1.CronJob](),
	{Name: "Containers", Wide: true, Cell: func(c *batchv1.CronJob, _ *kind.TableOptions) string {
		return kind.Containers(&c.Spec.JobTemplate.Spec.Template.Spec, func(c *corev1.Container) string { return c.Name })
	}},
	{Name: "Images", Wide: true, Cell: func(c *batchv1.CronJob, _ *kind.TableOptions) string {
		return kind.Images(&c.Spec.JobTemplate.Spec.Template.Spec)
	}},
	{Name: "Selector", Wide: true, Kubernetes: func(*batchv1.CronJob, *kind.TableOptions) string { return kind.None }},
}

func lastScheduleAge(c *batchv1.CronJob, opt *kind.TableOptions) string {
	if c.Status.LastScheduleTime == nil {
		return kind.None
	}
	return opt.Age(c.Status.LastScheduleTime.Time)
}
