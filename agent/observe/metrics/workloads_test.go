package metrics

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
)

func meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID("uid-" + name), Generation: 2, CreationTimestamp: metav1.Unix(60, 0)}
}

func hourly() *batchv1.CronJob {
	last, succeeded := metav1.Unix(3600, 0), metav1.Unix(3700, 0)
	return &batchv1.CronJob{
		ObjectMeta: meta("hourly"), Spec: batchv1.CronJobSpec{Schedule: "0 * * * *", ConcurrencyPolicy: batchv1.ForbidConcurrent},
		Status: batchv1.CronJobStatus{LastScheduleTime: &last, LastSuccessfulTime: &succeeded, Active: []corev1.ObjectReference{{Name: "a"}}},
	}
}

// workloads returns every kind of workload except Deployments, and a ResourceQuota.
func workloads() []object.Object {
	nine := int32(9)
	yes := true
	started, completed := metav1.Unix(3600, 0), metav1.Unix(3700, 0)
	owned := meta("done")
	owned.OwnerReferences = []metav1.OwnerReference{{Kind: "CronJob", Name: "hourly", Controller: &yes}}
	return []object.Object{
		hourly(),
		&batchv1.Job{ObjectMeta: owned, Spec: batchv1.JobSpec{Completions: &nine, Parallelism: &nine}, Status: batchv1.JobStatus{
			Succeeded: 9, StartTime: &started, CompletionTime: &completed, Conditions: []batchv1.JobCondition{{Type: batchv1.JobComplete, Status: corev1.ConditionTrue}},
		}},
		&batchv1.Job{ObjectMeta: meta("broken"), Status: batchv1.JobStatus{
			Active: 1, Failed: 7, Conditions: []batchv1.JobCondition{{Type: batchv1.JobFailed, Status: corev1.ConditionTrue, Reason: "BackoffLimitExceeded"}},
		}},
		&appsv1.DaemonSet{ObjectMeta: meta("logs"), Status: appsv1.DaemonSetStatus{
			DesiredNumberScheduled: 9, CurrentNumberScheduled: 8, UpdatedNumberScheduled: 7, NumberReady: 6, NumberAvailable: 5, NumberUnavailable: 4, NumberMisscheduled: 3,
		}},
		&appsv1.StatefulSet{ObjectMeta: meta("db"), Spec: appsv1.StatefulSetSpec{Replicas: &nine}, Status: appsv1.StatefulSetStatus{
			Replicas: 8, ReadyReplicas: 7, AvailableReplicas: 6, CurrentReplicas: 5, UpdatedReplicas: 3, CurrentRevision: "db-1", UpdateRevision: "db-2",
		}},
		&appsv1.ReplicaSet{ObjectMeta: meta("set"), Spec: appsv1.ReplicaSetSpec{Replicas: &nine}, Status: appsv1.ReplicaSetStatus{Replicas: 8, ReadyReplicas: 7}},
		&corev1.ReplicationController{
			ObjectMeta: meta("old"), Spec: corev1.ReplicationControllerSpec{Replicas: &nine, Template: &corev1.PodTemplateSpec{}},
			Status: corev1.ReplicationControllerStatus{Replicas: 8, ReadyReplicas: 7, AvailableReplicas: 6},
		},
		&corev1.ResourceQuota{ObjectMeta: meta("team"), Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{
			"requests.cpu": resource.MustParse("2"), "requests.storage": resource.MustParse("2Ki"), "secrets": resource.MustParse("5"), "count/jobs.batch": resource.MustParse("2"),
		}}},
	}
}

func TestWorkloadMetrics(t *testing.T) {
	s, a := newServer(t)
	a.put(allObjects()...)
	out := scrape(t, s.Cluster())
	for line := range strings.Lines(`kube_job_owner{job_name="done",namespace="default",owner_is_controller="true",owner_kind="CronJob",owner_name="hourly"} 1
kube_job_owner{job_name="broken",namespace="default",owner_is_controller="",owner_kind="",owner_name=""} 1
kube_job_complete{condition="true",job_name="done",namespace="default"} 1
kube_job_failed{condition="true",job_name="broken",namespace="default"} 1
kube_job_failed{condition="false",job_name="broken",namespace="default"} 0
kube_job_status_active{job_name="broken",namespace="default"} 1
kube_job_status_failed{job_name="broken",namespace="default",reason="BackoffLimitExceeded"} 7
kube_job_status_succeeded{job_name="done",namespace="default"} 9
kube_job_status_start_time{job_name="done",namespace="default"} 3600
kube_job_status_completion_time{job_name="done",namespace="default"} 3700
kube_cronjob_info{concurrency_policy="Forbid",cronjob="hourly",namespace="default",schedule="0 * * * *",timezone="UTC"} 1
kube_cronjob_spec_suspend{cronjob="hourly",namespace="default"} 0
kube_cronjob_status_active{cronjob="hourly",namespace="default"} 1
kube_cronjob_status_last_schedule_time{cronjob="hourly",namespace="default"} 3600
kube_cronjob_status_last_successful_time{cronjob="hourly",namespace="default"} 3700
kube_daemonset_status_desired_number_scheduled{daemonset="logs",namespace="default"} 9
kube_daemonset_status_current_number_scheduled{daemonset="logs",namespace="default"} 8
kube_daemonset_status_updated_number_scheduled{daemonset="logs",namespace="default"} 7
kube_daemonset_status_number_ready{daemonset="logs",namespace="default"} 6
kube_daemonset_status_number_available{daemonset="logs",namespace="default"} 5
kube_daemonset_status_number_unavailable{daemonset="logs",namespace="default"} 4
kube_daemonset_status_number_misscheduled{daemonset="logs",namespace="default"} 3
kube_statefulset_replicas{namespace="default",statefulset="db"} 9
kube_statefulset_status_replicas{namespace="default",statefulset="db"} 8
kube_statefulset_status_replicas_ready{namespace="default",statefulset="db"} 7
kube_statefulset_status_replicas_available{namespace="default",statefulset="db"} 6
kube_statefulset_status_update_revision{namespace="default",revision="db-2",statefulset="db"} 1
kube_replicaset_spec_replicas{namespace="default",replicaset="set"} 9
kube_replicaset_status_ready_replicas{namespace="default",replicaset="set"} 7
kube_replicationcontroller_spec_replicas{namespace="default",replicationcontroller="old"} 9
kube_replicationcontroller_status_available_replicas{namespace="default",replicationcontroller="old"} 6
kube_resourcequota{namespace="default",resource="requests.cpu",resourcequota="team",type="hard"} 2
kube_resourcequota{namespace="default",resource="requests.cpu",resourcequota="team",type="used"} 0.1
kube_resourcequota{namespace="default",resource="requests.storage",resourcequota="team",type="used"} 1024
kube_resourcequota{namespace="default",resource="secrets",resourcequota="team",type="used"} 1
kube_resourcequota{namespace="default",resource="count/jobs.batch",resourcequota="team",type="used"} 2
kube_persistentvolume_status_phase{persistentvolume="pvc-c",phase="Bound"} 1
kube_persistentvolume_status_phase{persistentvolume="pvc-c",phase="Released"} 0
`) {
		if !strings.Contains(out, "\n"+line) {
			t.Errorf("scrape lacks the line %s", line)
		}
	}
}

// Alerts treat a next schedule time in the past as a late run, so that time must be in the past
// only while a run is outstanding.
func TestCronJobNextScheduleTime(t *testing.T) {
	yes := true
	record := func(runs ...batch.CronRun) func(*batchv1.CronJob) {
		return func(c *batchv1.CronJob) {
			batch.SetCronRecord(c, batch.CronRecord{Schedule: batch.ScheduleText(c), Done: time.Unix(5*3600, 0), Runs: runs})
		}
	}
	for name, tt := range map[string]struct {
		change func(*batchv1.CronJob)
		want   string
	}{
		"after the last run":   {func(*batchv1.CronJob) {}, "7200"},
		"before the first run": {func(c *batchv1.CronJob) { c.Status.LastScheduleTime = nil }, "3600"},
		"missed runs":          {record(batch.CronRun{Missed: 4, Why: "a was still running"}), "7200"},
		"new schedule":         {record(batch.CronRun{Job: "a"}), "21600"},
		"suspended":            {func(c *batchv1.CronJob) { c.Spec.Suspend = &yes }, ""},
	} {
		s, a := newServer(t)
		c := hourly()
		tt.change(c)
		a.put(c)
		_, rest, _ := strings.Cut(scrape(t, s.Cluster()), `kube_cronjob_next_schedule_time{cronjob="hourly",namespace="default"} `)
		if got, _, _ := strings.Cut(rest, "\n"); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
