package object

import (
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/object/release"
)

// AnnotationImageDigests, on a Pod or a Pod template, is a JSON object that maps image references
// to the digests that the containers must run. The keys are references rather than container names,
// so that an entry no longer applies once the container's image is edited.
const AnnotationImageDigests = release.AnnotationImageDigests

// RequestedDigests returns the digests in AnnotationImageDigests.
func RequestedDigests(annotations map[string]string) []string {
	return slices.Collect(maps.Values(parseDigests(annotations[AnnotationImageDigests])))
}

// AnnotationFailureAction, on a Deployment, is the failure_action that its Compose service sets.
// With FailureActionRollback, a new revision fails as soon as one of its Pods is unhealthy.
const (
	AnnotationFailureAction = "compose.skein.dev/failure-action"
	FailureActionRollback   = "rollback"
)

// ReasonUnhealthy is a reason of a Pod's Ready condition. It means that a container's Docker health
// check has used up its retries.
const ReasonUnhealthy = "Unhealthy"

// ReasonStopped is a reason of a Pod's Ready condition. It means that a container has exited, and that its
// Docker restart policy does not restart it.
const ReasonStopped = "ContainerStopped"

// AnnotationRestart, followed by a container's name, holds the Docker restart policy of a Compose
// service: "no", "on-failure" or "on-failure:N". Kubernetes' restartPolicy cannot express these
// policies, because a Deployment replaces a Pod that has finished.
const AnnotationRestart = "compose.skein.dev/restart."
