package spec

import (
	"math"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// NewDeployment returns a Deployment that selects its Pods by the app label in meta.
func NewDeployment(meta metav1.ObjectMeta, replicas int, pod corev1.PodSpec) (*appsv1.Deployment, error) {
	if replicas < math.MinInt32 || replicas > math.MaxInt32 { // the cluster rejects other invalid counts
		return nil, clierr.Usage("", "--replicas %d: must be between 0 and %d", replicas, math.MaxInt32)
	}

	return &appsv1.Deployment{
		TypeMeta:   metav1.TypeMeta{APIVersion: "apps/v1", Kind: "Deployment"},
		ObjectMeta: meta,
		Spec: appsv1.DeploymentSpec{
			Replicas: new(int32(replicas)),
			Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": meta.Labels["app"]}},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: meta.Labels}, Spec: pod},
		},
	}, nil
}

// NewJob returns a Job whose Pods have the labels in meta, and never restart.
func NewJob(meta metav1.ObjectMeta, main corev1.Container, volumes []corev1.Volume) *batchv1.Job {
	pod := corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{main}, Volumes: volumes}
	return &batchv1.Job{
		TypeMeta:   metav1.TypeMeta{APIVersion: "batch/v1", Kind: "Job"},
		ObjectMeta: meta,
		Spec:       batchv1.JobSpec{Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: meta.Labels}, Spec: pod}},
	}
}

// NewCronJob returns a CronJob that runs job on a schedule.
func NewCronJob(job *batchv1.Job, schedule string, policy batchv1.ConcurrencyPolicy) *batchv1.CronJob {
	return &batchv1.CronJob{
		TypeMeta:   metav1.TypeMeta{APIVersion: "batch/v1", Kind: "CronJob"},
		ObjectMeta: job.ObjectMeta,
		Spec:       batchv1.CronJobSpec{Schedule: schedule, ConcurrencyPolicy: policy, JobTemplate: batchv1.JobTemplateSpec{Spec: job.Spec}},
	}
}
