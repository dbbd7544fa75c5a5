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

// LogFiles writes the output of containers where programs that collect logs look for it.
type LogFiles interface {
	Set(ctx context.Context, wanted []logfiles.Source) error
	Wait()
}

// logsGather is how long news of Pods wait for more: all that is here is looked at for one.
const logsGather = time.Second

// logsKept is how long the files stay without a reader: the next one may be a new version of it.
const logsKept = 10 * time.Minute

// writeLogFiles has the output of all containers written to files while a Pod of this node
// mounts the folder where Kubernetes has them, until ctx ends.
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
	mine := n.mirror()
	defer mine.Close()
	timer := time.NewTimer(0)
	defer timer.Stop()
	readers := map[string]bool{} // uids of the Pods that read the files
	var read time.Time           // when somebody has last read them
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-mine.C():
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(logsGather):
			}
		case <-timer.C:
		}
		timer.Reset(resync)
		pods := loggedPods(mine, readers)
		if pods == nil && time.Since(read) < logsKept {
			continue
		}
		if pods != nil {
			read = time.Now()
		}
		if err := n.cfg.LogFiles.Set(ctx, n.logSources(pods)); err != nil && ctx.Err() == nil {
			n.log.Warn("files of logs stay as they are", "err", err)
		}
	}
}

// loggedPods brings readers up to date, and returns this node's Pods if there is one, and else nil.
func loggedPods(mine *state.Mirror, readers map[string]bool) (pods []*corev1.Pod) {
	gone, put := mine.Update()
	for _, row := range slices.Concat(gone, put) {
		delete(readers, row.UID)
	}
	for _, row := range put {
		if pod, err := object.Decode[corev1.Pod](row); err == nil && !core.PodFinished(pod) && readsLogs(pod) {
			readers[row.UID] = true
		}
	}
	if len(readers) == 0 {
		return nil
	}
	for _, row := range slices.SortedFunc(mine.Rows(), func(a, b *state.Row) int { return a.Key.Compare(b.Key) }) {
		if pod, err := object.Decode[corev1.Pod](row); err == nil {
			pods = append(pods, pod)
		}
	}
	return pods
}

// readsLogs tells whether a Pod mounts the folder of logs, or what Kubernetes has in it.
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

// logSources are the containers of some Pods that are here.
func (n *Node) logSources(pods []*corev1.Pod) (out []logfiles.Source) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, pod := range pods {
		for _, s := range n.have[string(pod.UID)] {
			out = append(out, logfiles.Source{ID: s.ID, Namespace: pod.Namespace, Pod: pod.Name})
		}
	}
	return out
}
