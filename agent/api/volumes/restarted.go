package volumes

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// restartWait is how long a restoration waits for the Pods that it has restarted, unless it is told.
const restartWait = time.Minute

// awaitRestarted waits until n Pods that use any of the claims, and were deleted at the given time, run
// again. After a timeout it returns what it is still waiting for.
func (s *Server) awaitRestarted(ctx context.Context, namespace string, claims []string, n int, ended time.Time, most time.Duration) (waits string, err error) {
	watch := s.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindPod, Namespace: namespace})
	defer watch.Close()
	timer := time.NewTimer(most)
	defer timer.Stop()
	for {
		pods, err := s.Pods(namespace, "", nil)
		if err != nil {
			return "", err
		}
		if waits = restarting(pods, claims, n, ended); waits == "" {
			return "", nil
		}
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-watch.C():
		case <-timer.C:
			return waits, nil
		}
	}
}

// restarting returns what is missing until n Pods that use any of the claims run again, or "".
func restarting(pods []*corev1.Pod, claims []string, n int, ended time.Time) string {
	again, waits := 0, ""
	for _, p := range pods {
		if !slices.ContainsFunc(core.Claims(p), func(name string) bool { return slices.Contains(claims, name) }) {
			continue
		}
		switch finished := core.PodFinished(p); {
		case finished && (p.DeletionTimestamp != nil || p.CreationTimestamp.Time.Before(ended.Truncate(time.Second))): // it is of before
		case p.DeletionTimestamp != nil:
			return "the end of pod/" + p.Name
		case finished, core.PodReady(p):
			again++
		default:
			waits = "pod/" + p.Name
		}
	}
	if waits == "" && again < n {
		waits = "its Pods to be made again"
	}
	return waits
}
