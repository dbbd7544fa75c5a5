package node

import (
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/runtime/container"
)

// labelStreakStart is the container label with the Unix time of the first exit that labelStreak counts.
const labelStreakStart = "streak-start"

// labelStreakOf records on a new attempt the exits that came before it.
func labelStreakOf(labels map[string]string, s step) {
	labels[labelStreak] = strconv.Itoa(s.streak)
	if !s.streakStart.IsZero() {
		labels[labelStreakStart] = strconv.FormatInt(s.streakStart.Unix(), 10)
	}
}

// streakStart returns the zero time if no exit came before an attempt.
func streakStart(s container.Status) time.Time {
	seconds, err := strconv.ParseInt(s.Labels[labelStreakStart], 10, 64)
	if err != nil {
		return time.Time{}
	}
	return time.Unix(seconds, 0)
}

// crashingSince returns the time for the condition core.PodCrashing, or the zero time.
func (v view) crashingSince(status *corev1.PodStatus) (earliest time.Time) {
	for _, s := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses) {
		attempts := containerspec.Attempts(s.Name, v.statuses)
		if s.Ready || s.State.Terminated != nil || len(attempts) == 0 {
			continue
		}

		var since time.Time
		switch last := attempts[0]; {
		case last.State != container.Running:
			since = nextStep(backoffOf(v.pod, s.Name), attempts).streakStart
		case v.now.Sub(last.StartedAt) < stableRun:
			since = streakStart(last)
		}

		isEarliest := earliest.IsZero() || since.Before(earliest)
		if isEarliest && !since.IsZero() {
			earliest = since
		}
	}
	return earliest.Truncate(time.Second)
}

// nextStep returns the plan for a container that is restarted after its newest attempt, which comes first.
func nextStep(b backoff, attempts []container.Status) step {
	ended := attempts[0].FinishedAt
	return planContainer(b, func(container.Status) bool { return true }, attempts, false, ended, ended)
}
