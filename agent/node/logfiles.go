package node

import (
	"context"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/logfiles"
)

// LogFiles writes container output to the paths where log collectors expect it.
type LogFiles interface {
	Set(ctx context.Context, sources []logfiles.Source) error
	Wait()
}

// logFilesDebounce is how long Pod changes are batched. Each update scans all Pods on the node.
const logFilesDebounce = time.Second

// logFilesRetention is how long the files are kept after the last log collector is gone, because a
// new version of the collector may be about to start.
const logFilesRetention = 10 * time.Minute

// writeLogFiles writes the output of all containers to files while a Pod on this node mounts the
// Kubernetes log directory. It runs until ctx is done.
func (n *Node) writeLogFiles(ctx context.Context) error {
	if n.cfg.LogFiles == nil {
		return nil
	}
	defer n.cfg.LogFiles.Wait()
	select {
	case <-ctx.Done():
		return nil
	case <-n.cfg.Replica.SyncedC():
	}
	mirror := n.mirror()
	defer mirror.Close()
	timer := time.NewTimer(0)
	defer timer.Stop()
	readers := map[string]bool{} // UIDs of the Pods that read the files
	var lastRead time.Time       // when there was last a reader
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-mirror.C():
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(logFilesDebounce):
			}
		case <-timer.C:
		}
		timer.Reset(resync)
		pods := loggedPods(mirror, readers)
		if pods == nil && time.Since(lastRead) < logFilesRetention {
			continue
		}
		if pods != nil {
			lastRead = time.Now()
		}
		if err := n.cfg.LogFiles.Set(ctx, n.logSources(pods)); err != nil && ctx.Err() == nil {
			n.log.Warn("cannot update log files", "err", err)
		}
	}
}

// loggedPods updates readers, the set of Pods that read the log files. It returns all Pods on this
// node if there is a reader, and nil otherwise.
func loggedPods(mirror *state.Mirror, readers map[string]bool) (pods []*corev1.Pod) {
	deleted, updated := mirror.Update()
	for _, row := range slices.Concat(deleted, updated) {
		delete(readers, row.UID)
	}
	for _, row := range updated {
		if pod, err := object.Decode[corev1.Pod](row); err == nil && !core.PodFinished(pod) && readsLogs(pod) {
			readers[row.UID] = true
		}
	}
	if len(readers) == 0 {
		return nil
	}
	for _, row := range slices.SortedFunc(mirror.Rows(), func(a, b *state.Row) int { return a.Key.Compare(b.Key) }) {
		if pod, err := object.Decode[corev1.Pod](row); err == nil {
			pods = append(pods, pod)
		}
	}
	return pods
}

// readsLogs reports whether a Pod mounts the log directory or one of its Kubernetes subdirectories.
func readsLogs(pod *corev1.Pod) bool {
	for _, v := range pod.Spec.Volumes {
		if v.HostPath == nil {
			continue
		}
		switch p := path.Clean(v.HostPath.Path); {
		case p == logfiles.Root, p == logfiles.Root+"/pods", p == logfiles.Root+"/containers", strings.HasPrefix(p, logfiles.Root+"/pods/"):
			return true
		}
	}
	return false
}

// logSources returns the local containers of the given Pods.
func (n *Node) logSources(pods []*corev1.Pod) (out []logfiles.Source) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, pod := range pods {
		for _, s := range n.containers[string(pod.UID)] {
			out = append(out, logfiles.Source{ID: s.ID, Namespace: pod.Namespace, Pod: pod.Name})
		}
	}
	return out
}
