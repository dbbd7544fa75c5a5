package lifecycle

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/live"
)

// eventDelay is how long after the removal of a Pod the leader may store its last Events.
const eventDelay = 500 * time.Millisecond

// A KillWatch finds the containers with data that do not stop in time during a command. Errors only
// suppress its results, so callers must not claim that nothing was killed.
type KillWatch struct {
	cluster *client.Cluster
	pods    []corev1.Pod
	start   time.Time
}

// WatchKills begins to watch the Pods of the current namespace that can write data.
func WatchKills(ctx context.Context, cluster *client.Cluster) *KillWatch {
	pods, _ := live.List[corev1.Pod](ctx, cluster, "pods", "") // a Pod of "skein run" may lack the project's labels
	pods = slices.DeleteFunc(pods, func(p corev1.Pod) bool { return !live.WritesData(&p) })
	return &KillWatch{cluster: cluster, pods: pods, start: time.Now()}
}

// A Kill is the report of a node that it has killed a container.
type Kill struct{ Pod, Message string }

// Kills returns those in the watched Pods that have been removed since. A command that is shorter than
// their grace periods is not delayed.
func (w *KillWatch) Kills(ctx context.Context) (kills []Kill) {
	elapsed := int64(time.Since(w.start).Seconds())
	suspects := slices.DeleteFunc(slices.Clone(w.pods), func(p corev1.Pod) bool {
		grace := p.Spec.TerminationGracePeriodSeconds
		return grace != nil && elapsed < *grace
	})
	if len(suspects) == 0 {
		return nil
	}

	remaining, err := live.List[corev1.Pod](ctx, w.cluster, "pods", "")
	removed := slices.DeleteFunc(suspects, func(p corev1.Pod) bool { return hasPod(remaining, string(p.UID)) })
	if err != nil || len(removed) == 0 || !client.Sleep(ctx, eventDelay) {
		return nil
	}

	type event struct {
		Reason, Message string
		InvolvedObject  struct{ UID, Name string }
	}
	events, _ := live.List[event](ctx, w.cluster, "events", "")
	for _, e := range events {
		isKill := e.Reason == "Killed" || e.Reason == "StopTimedOut"
		if isKill && hasPod(removed, e.InvolvedObject.UID) {
			kills = append(kills, Kill{Pod: e.InvolvedObject.Name, Message: e.Message})
		}
	}
	return kills
}

func hasPod(pods []corev1.Pod, uid string) bool {
	return slices.ContainsFunc(pods, func(p corev1.Pod) bool { return string(p.UID) == uid })
}

// Warn prints a warning for each of the Kills.
func (w *KillWatch) Warn(ctx context.Context, s *cmdutil.Session) {
	for _, kill := range w.Kills(ctx) {
		s.Warn([]string{"pod/" + kill.Pod + " did not stop in time: " + kill.Message +
			"; check that it handles its stop signal, or increase its stop_grace_period"})
	}
}
