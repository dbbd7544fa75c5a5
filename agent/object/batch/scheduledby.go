package batch

import (
	"regexp"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// scheduledName matches the name of a CronJob's Job, which ends with its scheduled time.
var scheduledName = regexp.MustCompile(`^(.+)-[0-9]{8,}$`)

// ScheduledBy returns the name of the CronJob whose Job has created a Pod, or "". It works even after that Job
// is deleted.
func ScheduledBy(pod *corev1.Pod) string {
	owner := metav1.GetControllerOf(pod)
	if owner == nil || owner.Kind != "Job" {
		return ""
	}

	if match := scheduledName.FindStringSubmatch(owner.Name); match != nil {
		return match[1]
	}
	return ""
}
