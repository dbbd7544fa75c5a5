package metrics

import (
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/object/batch"
)

var (
	jobFamilies families

	jobInfo        = jobFamilies.gauge("kube_job_info", "There is such a Job. Always 1.", "namespace", "job_name")
	jobCreated     = jobFamilies.gauge("kube_job_created", "Unix time at which the Job was created.", "namespace", "job_name")
	jobOwner       = jobFamilies.gauge("kube_job_owner", "Owner of the Job; without one the labels are empty. Always 1.", "namespace", "job_name", "owner_kind", "owner_name", "owner_is_controller")
	jobCompletions = jobFamilies.gauge("kube_job_spec_completions", "Pods that have to succeed.", "namespace", "job_name")
	jobParallelism = jobFamilies.gauge("kube_job_spec_parallelism", "Pods that may run at once.", "namespace", "job_name")
	jobActive      = jobFamilies.gauge("kube_job_status_active", "Pods that run or wait to.", "namespace", "job_name")
	jobSucceeded   = jobFamilies.gauge("kube_job_status_succeeded", "Pods that have succeeded.", "namespace", "job_name")
	jobFailures    = jobFamilies.gauge("kube_job_status_failed", "Pods that have failed. The reason is why the Job has, and empty until then.", "namespace", "job_name", "reason")
	jobStarted     = jobFamilies.gauge("kube_job_status_start_time", "Unix time at which the Job began.", "namespace", "job_name")
	jobCompleted   = jobFamilies.gauge("kube_job_status_completion_time", "Unix time at which the Job was complete.", "namespace", "job_name")
	jobComplete    = jobFamilies.gauge("kube_job_complete", "Whether the Job is complete, once it has that condition: 1 for the answer.", "namespace", "job_name", "condition")
	jobFailed      = jobFamilies.gauge("kube_job_failed", "Whether the Job has failed, once it has that condition: 1 for the answer.", "namespace", "job_name", "condition")

	cronInfo      = jobFamilies.gauge("kube_cronjob_info", "When the CronJob runs. Always 1.", "namespace", "cronjob", "schedule", "concurrency_policy", "timezone")
	cronCreated   = jobFamilies.gauge("kube_cronjob_created", "Unix time at which the CronJob was created.", "namespace", "cronjob")
	cronSuspended = jobFamilies.gauge("kube_cronjob_spec_suspend", "1 while the CronJob is suspended.", "namespace", "cronjob")
	cronActive    = jobFamilies.gauge("kube_cronjob_status_active", "Jobs of it that have not ended.", "namespace", "cronjob")
	cronLast      = jobFamilies.gauge("kube_cronjob_status_last_schedule_time", "Unix time for which its last Job was made.", "namespace", "cronjob")
	cronSucceeded = jobFamilies.gauge("kube_cronjob_status_last_successful_time", "Unix time at which a Job of it last succeeded.", "namespace", "cronjob")
	cronNext      = jobFamilies.gauge("kube_cronjob_next_schedule_time", "Unix time of the run that follows its last one: in the past while runs are missed, absent while it is suspended.", "namespace", "cronjob")
)

func (s *sink) job(j *batchv1.Job) {
	labels := []string{j.Namespace, j.Name}
	s.tell(jobInfo, 1, labels...)
	s.created(jobCreated, j, labels...)
	s.owners(jobOwner, j)
	s.given(jobCompletions, j.Spec.Completions, labels...)
	s.given(jobParallelism, j.Spec.Parallelism, labels...)
	s.tell(jobActive, float64(j.Status.Active), labels...)
	s.tell(jobSucceeded, float64(j.Status.Succeeded), labels...)
	s.time(jobStarted, j.Status.StartTime, labels...)
	s.time(jobCompleted, j.Status.CompletionTime, labels...)
	reason := ""
	for _, c := range j.Status.Conditions {
		switch status := strings.ToLower(string(c.Status)); c.Type {
		case batchv1.JobComplete:
			s.oneOf(jobComplete, status, statuses, labels...)
		case batchv1.JobFailed:
			s.oneOf(jobFailed, status, statuses, labels...)
			reason = c.Reason
		}
	}
	s.tell(jobFailures, float64(j.Status.Failed), j.Namespace, j.Name, reason)
}

func (s *sink) cronJob(c *batchv1.CronJob) {
	labels, zone := []string{c.Namespace, c.Name}, "UTC"
	if c.Spec.TimeZone != nil {
		zone = *c.Spec.TimeZone
	}
	s.tell(cronInfo, 1, c.Namespace, c.Name, c.Spec.Schedule, string(c.Spec.ConcurrencyPolicy), zone)
	s.created(cronCreated, c, labels...)
	s.tell(cronSuspended, truth(batch.Suspended(c)), labels...)
	s.tell(cronActive, float64(len(c.Status.Active)), labels...)
	s.time(cronLast, c.Status.LastScheduleTime, labels...)
	s.time(cronSucceeded, c.Status.LastSuccessfulTime, labels...)
	if batch.Suspended(c) {
		return
	}
	schedule, err := batch.ScheduleOf(c)
	if err != nil {
		s.fail(err)
		return
	}
	if next := schedule.Next(servedUntil(c)); !next.IsZero() {
		s.tell(cronNext, unixTime(next), labels...)
	}
}

// servedUntil is the time up to which a CronJob owes no run. A new schedule owes none from
// before it was written.
func servedUntil(c *batchv1.CronJob) time.Time {
	until := c.CreationTimestamp.Time
	if last := c.Status.LastScheduleTime; last != nil {
		until = last.Time
	}
	r := batch.CronRecordOf(c)
	missed := len(r.Runs) > 0 && r.Runs[0].Missed > 0
	if !missed && r.Done.After(until) {
		return r.Done
	}
	return until
}
