package apps

import (
	"cmp"
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/kind"
)

// Deployment annotations.
const (
	AnnotationRestarted = "skein.dev/restarted-at" // on the template: when a restart was requested
	AnnotationRevision  = "skein.dev/revision"     // number of the newest Revision
	// AnnotationRollback set to RollbackManual leaves a failed revision for the user to handle.
	AnnotationRollback = "skein.dev/rollback"
	// AnnotationCanary is the number of Pods that a new revision starts before it must be promoted.
	// AnnotationPromoted is the hash of the promoted revision.
	AnnotationCanary   = "skein.dev/canary"
	AnnotationPromoted = "skein.dev/promoted"
	// AnnotationRollbackTarget is set by the cluster to the revision that runs instead of the
	// desired one. See [RollbackTarget].
	AnnotationRollbackTarget = "skein.dev/runs-instead"
	// AnnotationConfig controls whether revisions include configuration. See [ConfigLive].
	AnnotationConfig = "skein.dev/config"
)

// Values of [AnnotationRollback]. For the default, see [RollsBack].
const (
	RollbackManual = "manual"
	RollbackAuto   = "auto"
)

// ConfigLive is the value of [AnnotationConfig] that excludes ConfigMaps and Secrets from
// revisions. Mounted files are then updated in running Pods, as in Kubernetes.
const ConfigLive = "live"

// ConfigRollout is the value of [AnnotationConfig] that has the same effect as no value. It lets a
// client of the Kubernetes API decline ConfigLive when it creates a Deployment.
const ConfigRollout = "rollout"

// ConfigMissing is the condition of a Deployment that cannot create a new revision because its
// template references a missing ConfigMap or Secret.
const ConfigMissing appsv1.DeploymentConditionType = "ConfigMissing"

// Reasons for a Deployment's Progressing condition that end or pause a rollout. The details of a
// failure are in the condition's message and the Revision's status.
const (
	ReasonComplete         = "NewRevisionAvailable"     // all replicas are updated and available
	ReasonProgressDeadline = "ProgressDeadlineExceeded" // stuck, and not rolled back
	ReasonRevFailed        = "RevisionFailed"           // failed, and rollback is manual or has no target
	ReasonRollingBack      = "RollingBack"              // failed; the previous revision is being restored
	ReasonRolledBack       = "RolledBack"               // failed; the previous revision is fully restored
	ReasonCanary           = "CanaryReady"              // the canary Pods are available and await promotion
	ReasonPaused           = "DeploymentPaused"
)

// ReasonProgress is the reason for the Progressing condition of a rollout that is under way.
const ReasonProgress = "RevisionUpdated"

// Condition returns the Deployment's condition of type t, or the zero value.
func Condition(d *appsv1.Deployment, t appsv1.DeploymentConditionType) appsv1.DeploymentCondition {
	for i := range d.Status.Conditions {
		if d.Status.Conditions[i].Type == t {
			return d.Status.Conditions[i]
		}
	}
	return appsv1.DeploymentCondition{}
}

// Progress returns a Deployment's Progressing condition. Its status is Unknown and its reason is
// empty until the leader has observed the current generation.
func Progress(d *appsv1.Deployment) appsv1.DeploymentCondition {
	if d.Status.ObservedGeneration >= d.Generation {
		if c := Condition(d, appsv1.DeploymentProgressing); c.Type != "" {
			return c
		}
	}
	return appsv1.DeploymentCondition{Type: appsv1.DeploymentProgressing, Status: corev1.ConditionUnknown}
}

// rolloutStates maps condition reasons to the state shown for a rollout that is not simply
// updating.
var rolloutStates = map[string]string{
	ReasonComplete: "Complete", ReasonProgressDeadline: "Stuck", ReasonRevFailed: "Failed", ReasonRollingBack: "RollingBack",
	ReasonRolledBack: "RolledBack", ReasonCanary: "Canary", ReasonPaused: "Paused",
}

// RolloutState returns the state of a Deployment's rollout in one word.
func RolloutState(d *appsv1.Deployment) string {
	if MissingConfig(d) != "" {
		return rolloutStates[ReasonProgressDeadline]
	}
	if pausedMidRollout(d) {
		return "Paused"
	}
	return cmp.Or(rolloutStates[Progress(d).Reason], "Updating")
}

// State is like RolloutState, but returns "Sleeping" for a Deployment that the next request starts.
func State(d *appsv1.Deployment) string {
	if autoscaling.Asleep(d) {
		return "Sleeping"
	}
	return RolloutState(d)
}

// MissingConfig returns a message about the missing ConfigMaps or Secrets that block a Deployment's
// desired revision, or "". If the message is not empty, the rest of the status refers to an older
// revision.
func MissingConfig(d *appsv1.Deployment) string {
	if Progress(d).Reason == "" || d.Status.UpdatedReplicas >= kind.Deref(d.Spec.Replicas) {
		return "" // not observed yet, or the desired revision already exists
	}
	if c := Condition(d, ConfigMissing); c.Status == corev1.ConditionTrue {
		return kind.OneLine(c.Message)
	}
	return ""
}

// pausedMidRollout reports whether a Deployment is paused while some of its Pods are outdated.
func pausedMidRollout(d *appsv1.Deployment) bool {
	reason := Progress(d).Reason
	return d.Spec.Paused && reason != "" && rolloutStates[reason] == ""
}

// RolloutText returns a one-line summary of a Deployment's rollout.
func RolloutText(d *appsv1.Deployment) string {
	c := Progress(d)
	s := &d.Status
	want := kind.Deref(d.Spec.Replicas)
	if why := MissingConfig(d); why != "" {
		return "stuck: " + why
	}
	if pausedMidRollout(d) {
		return "paused: template changes are not rolled out"
	}
	newest := "the newest revision"
	if d.Annotations[AnnotationRollbackTarget] != "" {
		newest = "the restored revision"
	} else if n := d.Annotations[AnnotationRevision]; n != "" {
		newest = "revision " + n
	}
	switch c.Reason {
	case ReasonComplete:
		if autoscaling.Asleep(d) {
			return "complete: sleeping; the next request starts " + newest
		}
		return fmt.Sprintf("complete: %d of %d Pods are available on %s", s.AvailableReplicas, want, newest)
	case ReasonRollingBack, ReasonRolledBack:
		return kind.OneLine(c.Message)
	case ReasonRevFailed:
		return "failed: " + kind.OneLine(c.Message)
	case ReasonProgressDeadline:
		return "stuck: " + kind.OneLine(c.Message)
	case ReasonCanary:
		return "canary: " + kind.OneLine(c.Message)
	case ReasonPaused:
		return fmt.Sprintf("paused: %d of %d Pods updated", s.UpdatedReplicas, want)
	case "":
		return "waiting for the leader to observe the latest change"
	}
	return fmt.Sprintf("rolling out: %d of %d Pods updated to %s; %s", s.UpdatedReplicas, want, newest,
		cmp.Or(kind.OneLine(c.Message), fmt.Sprintf("%d of %d available", s.AvailableReplicas, want)))
}
