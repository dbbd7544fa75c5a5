package printer

import (
	"fmt"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/kind"
)

func (d *description) cronJob(c *batchv1.CronJob) error {
	spec := &c.Spec
	d.put("Schedule", batch.ScheduleText(c))
	switch s, err := batch.ScheduleOf(c); {
	case err != nil:
		d.put("Next", err.Error())
	case batch.Suspended(c):
		d.put("Next", "none (suspended)")
	default:
		d.put("Next", batch.NextText(s.Upcoming(d.now, 3)))
	}
	d.put("Concurrency", string(spec.ConcurrencyPolicy))
	if n := spec.StartingDeadlineSeconds; n != nil {
		d.put("Starting deadline", fmt.Sprintf("%ds", *n))
	}
	d.put("Keeps", fmt.Sprintf("%d successful and %d failed Jobs", kind.Deref(spec.SuccessfulJobsHistoryLimit), kind.Deref(spec.FailedJobsHistoryLimit)))
	if t := c.Status.LastScheduleTime; t != nil {
		d.put("Last scheduled", d.since(*t))
	}
	if t := c.Status.LastSuccessfulTime; t != nil {
		d.put("Last success", d.since(*t))
	}
	pods := make([]*corev1.Pod, len(d.related.Pods))
	for i, row := range d.related.Pods {
		var err error
		if pods[i], err = object.Decode[corev1.Pod](row); err != nil {
			return err
		}
	}
	if rows := batch.CronRunRows(c, pods, d.now); len(rows) > 0 {
		d.title("Runs")
		d.table(append([][]string{batch.CronRunColumns}, rows...))
		d.end()
	}
	d.podSpec(&spec.JobTemplate.Spec.Template.Spec, nil)
	return d.pods(true)
}
