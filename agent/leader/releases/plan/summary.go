package plan

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/agent/object/release"
)

// maxImages limits the images that one release lists.
const maxImages = 200

// Fingerprint identifies what the long-running services run. Restarts, scaling and the runs of
// one-shot services do not change it.
func Fingerprint(list Objects) string {
	var lines []string
	for _, workload := range list.Workloads() {
		if _, isJob := workload.(*batchv1.Job); !isJob {
			template, _ := object.PodTemplateOf(workload)
			lines = append(lines, object.KeyOf(workload).String()+" "+object.ProgramHash(placement.Neutral(template)))
		}
	}
	slices.Sort(lines)
	sum := sha256.Sum256(fmt.Append(nil, lines))
	return hex.EncodeToString(sum[:8])
}

// ListImages returns the images of the workloads, sorted by service.
func ListImages(list Objects) []release.Image {
	var images []release.Image
	for _, workload := range list.Workloads() {
		template, _ := object.PodTemplateOf(workload)
		digests := object.DigestsByReference(template.Meta.Annotations)
		for _, container := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
			image := release.Image{Service: ServiceOf(workload), Reference: container.Image, Digest: digests[container.Image]}
			if !slices.Contains(images, image) {
				images = append(images, image)
			}
		}
	}
	slices.SortStableFunc(images, func(a, b release.Image) int { return cmp.Compare(a.Service, b.Service) })
	return images[:min(len(images), maxImages)]
}

// ShownOutcome returns the result that the status of the workloads shows.
func ShownOutcome(list Objects) release.Outcome {
	seen := map[release.Outcome]bool{}
	for _, obj := range list {
		seen[OutcomeOf(obj)] = true
	}
	for _, worst := range []release.Outcome{release.RolledBack, release.Failed, release.RollingOut} {
		if seen[worst] {
			return worst
		}
	}
	return release.Succeeded
}

// OutcomeOf is like ShownOutcome for one object.
func OutcomeOf(obj object.Object) release.Outcome {
	switch obj := obj.(type) {
	case *appsv1.Deployment:
		switch apps.Progress(obj).Reason {
		case apps.ReasonRollingBack, apps.ReasonRolledBack:
			return release.RolledBack
		case apps.ReasonRevFailed, apps.ReasonProgressDeadline:
			return release.Failed
		case apps.ReasonComplete, apps.ReasonCanary, apps.ReasonPaused:
		default:
			return release.RollingOut
		}
	case *batchv1.Job:
		switch batch.FinishedCondition(obj).Type {
		case batchv1.JobFailed:
			return release.Failed
		case "":
			return release.RollingOut
		default:
		}
	}
	return release.Succeeded
}

// LaterOutcome returns the outcome of a release whose workloads show another one by now.
func LaterOutcome(recorded, shown release.Outcome) release.Outcome {
	if recorded == release.RollingOut || shown == release.RolledBack && (recorded == release.Succeeded || recorded == release.Failed) {
		return shown
	}
	return recorded
}

// RollbackOf returns the record of the revision that runs instead of a template. obj may be nil.
func RollbackOf(obj object.Object) string {
	if d, ok := obj.(*appsv1.Deployment); ok {
		return d.Annotations[object.AnnotationRollbackTarget]
	}
	return ""
}
