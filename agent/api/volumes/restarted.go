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

// restartWait is the default time that a restore waits for the Pods it restarted.
const restartWait = time.Minute

// awaitRestarted waits until n Pods that use any of the claims are running again after being
// deleted at deletedAt. On timeout, it returns a description of what it is still waiting for.
func (s *Server) awaitRestarted(ctx context.Context, namespace string, claims []string, n int, deletedAt time.Time, timeout time.Duration) (pending string, err error) {
	watch := s.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindPod, Namespace: namespace})
	defer watch.Close()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for {
		pods, err := s.Pods(namespace, "", nil)
		if err != nil {
			return "", err
		}

		pending = pendingRestart(pods, claims, n, deletedAt)
		if pending == "" {
			return "", nil
		}
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-watch.C():
		case <-timer.C:
			return pending, nil
		}
	}
}

// pendingRestart describes what must still happen before n Pods that use any of the claims are
// running again. It returns "" if they are all running.
func pendingRestart(pods []*corev1.Pod, claims []string, n int, deletedAt time.Time) string {
	running := 0
	pending := ""
	for _, p := range pods {
		if !slices.ContainsFunc(core.Claims(p), func(name string) bool { return slices.Contains(claims, name) }) {
			continue
		}
		switch finished := core.PodFinished(p); {
		case finished && (p.DeletionTimestamp != nil || p.CreationTimestamp.Time.Before(deletedAt.Truncate(time.Second))): // finished before the restore
		case p.DeletionTimestamp != nil:
			return "termination of pod/" + p.Name
		case finished, core.PodReady(p):
			running++
		default:
			pending = "pod/" + p.Name
		}
	}
	if pending == "" && running < n {
		pending = "the Pods to be recreated"
	}
	return pending
}
