package view

import (
	"cmp"
	"maps"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/schema"
)

const (
	annotationRevision = "deployment.kubernetes.io/revision"

	// Jobs have these labels besides the ones with the prefix batch.kubernetes.io.
	labelJobName       = "job-name"
	labelControllerUID = "controller-uid"
)

var workloadMappings = map[string]*mapping{
	object.KindPod: {defaults: typed(defaultPod), present: typed(presentPod), strip: typed(stripPod), hidesDefaults: true},

	object.KindDeployment:            workload(mapping{defaults: object.Default, present: typed(presentDeployment), strip: typed(stripDeployment)}),
	object.KindReplicaSet:            workload(mapping{defaults: object.Default}),
	object.KindReplicationController: workload(mapping{defaults: typed(defaultReplicationController)}),
	object.KindStatefulSet:           workload(mapping{defaults: typed(defaultStatefulSet), strip: typed(stripStatefulSet)}),
	object.KindDaemonSet:             workload(mapping{defaults: typed(defaultDaemonSet)}),
	object.KindCronJob:               workload(mapping{defaults: typed(defaultCronJob)}),
	object.KindJob: workload(mapping{
		defaults: typed(defaultJob), present: typed(presentJob), strip: typed(stripJob),
		addedLabels: []string{batchv1.ControllerUidLabel, labelControllerUID},
	}),
}

// workload completes a mapping whose functions handle everything but the Pod template. They run
// while the template's spec is empty, so they may call object.Default.
func workload(m mapping) *mapping {
	out := m
	out.hidesDefaults = true
	out.defaults = func(obj object.Object) {
		spec := manifest.TemplateSpec(obj)
		given := *spec
		*spec = corev1.PodSpec{}
		m.defaults(obj)
		*spec = given
		defaultTemplate(spec)
	}
	out.strip = func(obj object.Object) {
		stripTemplate(manifest.TemplateSpec(obj))
		if m.strip != nil {
			m.strip(obj)
		}
	}
	return &out
}

// progressReasons maps the reasons of a Deployment's Progressing condition to the ones that kubectl
// and Helm wait for. Both only give up on ProgressDeadlineExceeded. The message has the real cause.
var progressReasons = map[string]string{
	apps.ReasonComplete:    "NewReplicaSetAvailable",
	apps.ReasonProgress:    "ReplicaSetUpdated",
	apps.ReasonCanary:      "ReplicaSetUpdated",
	apps.ReasonRevFailed:   apps.ReasonProgressDeadline,
	apps.ReasonRollingBack: apps.ReasonProgressDeadline,
	apps.ReasonRolledBack:  apps.ReasonProgressDeadline,
}

func presentDeployment(d *appsv1.Deployment) {
	if number := d.Annotations[object.AnnotationRevision]; number != "" {
		d.Annotations[annotationRevision] = number
	}
	for i := range d.Status.Conditions {
		if c := &d.Status.Conditions[i]; c.Type == appsv1.DeploymentProgressing {
			c.Reason = cmp.Or(progressReasons[c.Reason], c.Reason)
		}
	}
}

func stripDeployment(d *appsv1.Deployment) { delete(d.Annotations, annotationRevision) }

func defaultReplicationController(c *corev1.ReplicationController) {
	object.Default(c)
	if len(c.Labels) == 0 {
		c.Labels = maps.Clone(c.Spec.Template.Labels)
	}
}

func defaultStatefulSet(s *appsv1.StatefulSet) {
	strategy := s.Spec.UpdateStrategy
	object.Default(s)
	if strategy.Type != "" && strategy.RollingUpdate == nil {
		s.Spec.UpdateStrategy.RollingUpdate = nil
	}
	schema.SetDefault(&s.Spec.PersistentVolumeClaimRetentionPolicy, appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{})
	policy := s.Spec.PersistentVolumeClaimRetentionPolicy
	policy.WhenDeleted = cmp.Or(policy.WhenDeleted, appsv1.RetainPersistentVolumeClaimRetentionPolicyType)
	policy.WhenScaled = cmp.Or(policy.WhenScaled, appsv1.RetainPersistentVolumeClaimRetentionPolicyType)
	for i := range s.Spec.VolumeClaimTemplates {
		c := &s.Spec.VolumeClaimTemplates[i]
		c.APIVersion = "v1"
		c.Kind = object.KindPersistentVolumeClaim
		c.Status.Phase = cmp.Or(c.Status.Phase, corev1.ClaimPending)
	}
}

func stripStatefulSet(s *appsv1.StatefulSet) {
	unsetPointer(&s.Spec.PersistentVolumeClaimRetentionPolicy, appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{
		WhenDeleted: appsv1.RetainPersistentVolumeClaimRetentionPolicyType, WhenScaled: appsv1.RetainPersistentVolumeClaimRetentionPolicyType,
	})
	for i := range s.Spec.VolumeClaimTemplates {
		c := &s.Spec.VolumeClaimTemplates[i]
		c.TypeMeta = metav1.TypeMeta{}
		unset(&c.Status.Phase, corev1.ClaimPending)
	}
}

func defaultDaemonSet(d *appsv1.DaemonSet) {
	schema.SetDefault(&d.Spec.RevisionHistoryLimit, 10)
	u := &d.Spec.UpdateStrategy
	u.Type = cmp.Or(u.Type, appsv1.RollingUpdateDaemonSetStrategyType)
	if u.Type == appsv1.RollingUpdateDaemonSetStrategyType {
		schema.SetDefault(&u.RollingUpdate, appsv1.RollingUpdateDaemonSet{})
		schema.SetDefault(&u.RollingUpdate.MaxUnavailable, intstr.FromInt32(1))
	}
	if u.RollingUpdate != nil {
		schema.SetDefault(&u.RollingUpdate.MaxSurge, intstr.FromInt32(0))
		schema.SetDefault(&u.RollingUpdate.MaxUnavailable, intstr.FromInt32(0))
	}
}

func defaultJob(j *batchv1.Job) {
	if j.Spec.PodFailurePolicy == nil {
		schema.SetDefault(&j.Spec.PodReplacementPolicy, batchv1.TerminatingOrFailed)
	}
	schema.SetDefault(&j.Spec.ManualSelector, false)
	object.Default(j)
}

// presentJob adds the selector and the labels that Kubernetes generates. skein only sets the labels
// on the Pods.
func presentJob(j *batchv1.Job) {
	if j.Spec.Selector != nil {
		return
	}
	j.Spec.Selector = batch.SelectorOf(j)
	labels := with(j.Spec.Template.Labels, batchv1.JobNameLabel, j.Name)
	labels[labelJobName] = j.Name
	labels[batchv1.ControllerUidLabel] = string(j.UID)
	labels[labelControllerUID] = string(j.UID)
	j.Spec.Template.Labels = labels
	if j.Labels[batchv1.JobNameLabel] == j.Name { // the Job has inherited its template's labels
		j.Labels[batchv1.ControllerUidLabel] = string(j.UID)
		j.Labels[labelControllerUID] = string(j.UID)
	}
}

func stripJob(j *batchv1.Job) { unsetPointer(&j.Spec.ManualSelector, false) }

// defaultCronJob leaves the Job spec alone, because Kubernetes only defaults the Jobs themselves.
func defaultCronJob(c *batchv1.CronJob) {
	job := c.Spec.JobTemplate.Spec
	object.Default(c)
	c.Spec.JobTemplate.Spec = job
}
