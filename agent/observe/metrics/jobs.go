package metrics

import (
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/object/batch"
)

var (
	jobFamilies families

	jobInfo        = jobFamilies.gauge("kube_job_info", "Information about the Job. Always 1.", "namespace", "job_name")
	jobCreated     = jobFamilies.gauge("kube_job_created", "Unix time at which the Job was created.", "namespace", "job_name")
	jobOwner       = jobFamilies.gauge("kube_job_owner", "Owner of the Job. The owner labels are empty if it has none. Always 1.", "namespace", "job_name", "owner_kind", "owner_name", "owner_is_controller")
	jobCompletions = jobFamilies.gauge("kube_job_spec_completions", "Number of Pods that must succeed.", "namespace", "job_name")
	jobParallelism = jobFamilies.gauge("kube_job_spec_parallelism", "Maximum number of Pods that run in parallel.", "namespace", "job_name")
	jobActive      = jobFamilies.gauge("kube_job_status_active", "Number of pending and running Pods.", "namespace", "job_name")
	jobSucceeded   = jobFamilies.gauge("kube_job_status_succeeded", "Number of succeeded Pods.", "namespace", "job_name")
	jobFailures    = jobFamilies.gauge("kube_job_status_failed", "Number of failed Pods. The reason label is empty unless the Job itself has failed.", "namespace", "job_name", "reason")
	jobStarted     = jobFamilies.gauge("kube_job_status_start_time", "Unix time at which the Job started.", "namespace", "job_name")
	jobCompleted   = jobFamilies.gauge("kube_job_status_completion_time", "Unix time at which the Job completed.", "namespace", "job_name")
	jobComplete    = jobFamilies.gauge("kube_job_complete", "Complete condition of the Job, once set: 1 for the current status.", "namespace", "job_name", "condition")
	jobFailed      = jobFamilies.gauge("kube_job_failed", "Failed condition of the Job, once set: 1 for the current status.", "namespace", "job_name", "condition")

	cronInfo      = jobFamilies.gauge("kube_cronjob_info", "Schedule and concurrency policy of the CronJob. Always 1.", "namespace", "cronjob", "schedule", "concurrency_policy", "timezone")
	cronCreated   = jobFamilies.gauge("kube_cronjob_created", "Unix time at which the CronJob was created.", "namespace", "cronjob")
	cronSuspended = jobFamilies.gauge("kube_cronjob_spec_suspend", "1 while the CronJob is suspended.", "namespace", "cronjob")
	cronActive    = jobFamilies.gauge("kube_cronjob_status_active", "Number of unfinished Jobs of the CronJob.", "namespace", "cronjob")
	cronLast      = jobFamilies.gauge("kube_cronjob_status_last_schedule_time", "Unix time for which the CronJob's last Job was scheduled.", "namespace", "cronjob")
	cronSucceeded = jobFamilies.gauge("kube_cronjob_status_last_successful_time", "Unix time at which one of the CronJob's Jobs last succeeded.", "namespace", "cronjob")
	cronNext      = jobFamilies.gauge("kube_cronjob_next_schedule_time", "Unix time of the run that follows the last scheduled run. It is in the past if runs were "+
		"missed. Absent while the CronJob is suspended.", "namespace", "cronjob")
)

func (s *sink) job(j *batchv1.Job) {
	labels := []string{j.Namespace, j.Name}
	s.emit(jobInfo, 1, labels...)
	s.created(jobCreated, j, labels...)
	s.owners(jobOwner, j)
	s.optional(jobCompletions, j.Spec.Completions, labels...)
	s.optional(jobParallelism, j.Spec.Parallelism, labels...)
	s.emit(jobActive, float64(j.Status.Active), labels...)
	s.emit(jobSucceeded, float64(j.Status.Succeeded), labels...)
	s.time(jobStarted, j.Status.StartTime, labels...)
	s.time(jobCompleted, j.Status.CompletionTime, labels...)
	reason := ""
	for _, c := range j.Status.Conditions {
		status := strings.ToLower(string(c.Status))
		switch c.Type {
		case batchv1.JobComplete:
			s.oneOf(jobComplete, status, statuses, labels...)
		case batchv1.JobFailed:
			s.oneOf(jobFailed, status, statuses, labels...)
			reason = c.Reason
		}
	}
	s.emit(jobFailures, float64(j.Status.Failed), j.Namespace, j.Name, reason)
}

func (s *sink) cronJob(c *batchv1.CronJob) {
	labels := []string{c.Namespace, c.Name}
	zone := "UTC"
	if c.Spec.TimeZone != nil {
		zone = *c.Spec.TimeZone
	}
	s.emit(cronInfo, 1, c.Namespace, c.Name, c.Spec.Schedule, string(c.Spec.ConcurrencyPolicy), zone)
	s.created(cronCreated, c, labels...)
	s.emit(cronSuspended, boolToFloat(batch.Suspended(c)), labels...)
	s.emit(cronActive, float64(len(c.Status.Active)), labels...)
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
	if next := schedule.Next(scheduledThrough(c)); !next.IsZero() {
		s.emit(cronNext, unixTime(next), labels...)
	}
}

// scheduledThrough returns the time up to which a CronJob has no outstanding runs. Runs that would
// have been due before the current schedule was set are not outstanding.
func scheduledThrough(c *batchv1.CronJob) time.Time {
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
