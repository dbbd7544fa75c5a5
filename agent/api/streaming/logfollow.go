package streaming

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// logRetryInterval is the delay before a broken read of a container's log is resumed.
	logRetryInterval = 2 * time.Second
	// noticeDelay is how long no container must run before the wait is reported. A restart and the end of
	// a Job take less.
	noticeDelay = 2 * time.Second
	// resumeSlack allows for the clock skew between two nodes.
	resumeSlack = time.Minute
)

// A logFollower reads the selected containers as they start.
type logFollower struct {
	*logMerger
	listPods func() ([]*corev1.Pod, error)

	started map[types.UID][]string // the containers of each selected Pod that are or were read
	reading atomic.Int64
	ended   notify.Signal // reading has decreased
}

func newLogFollower(m *logMerger, listPods func() ([]*corev1.Pod, error)) *logFollower {
	return &logFollower{logMerger: m, listPods: listPods, started: map[types.UID][]string{}, ended: notify.New()}
}

// run returns when no container is being read, and no selected workload can start another.
func (f *logFollower) run(ctx context.Context) {
	namespace := backend.NamespaceOrDefault(f.req.GetNamespace())
	if slices.ContainsFunc(f.req.GetObjects(), func(ref *skeinv1.ObjectRef) bool { return ref.GetNamespace() != namespace }) {
		namespace = ""
	}
	var selectors []state.Selector
	for _, kind := range append(replacingKinds(), object.KindPod) {
		selectors = append(selectors, state.Selector{Kind: kind, Namespace: namespace})
	}
	watch := f.server.Cfg.Consensus.Store().Changed(selectors...)
	defer watch.Close()

	var (
		announced string
		delay     <-chan time.Time // nil unless a wait has begun
		overdue   bool
	)
	for {
		// A Pod may start and finish at any moment, so the list comes last.
		wasIdle := f.reading.Load() == 0
		awaitsPods := wasIdle && f.server.awaitsPods(f.req)
		pods, _ := f.listPods() // an object may have been deleted
		found := f.start(ctx, pods, -1)

		switch {
		case found || !wasIdle:
			announced = ""
			delay = nil
			overdue = false
		case !awaitsPods:
			return
		case delay == nil:
			delay = time.After(noticeDelay)
		case overdue && waitingNotice(pods) != announced:
			announced = waitingNotice(pods)
			f.announce(ctx, announced)
		}

		select {
		case <-ctx.Done():
			return
		case <-watch.C():
		case <-f.ended:
		case <-delay:
			overdue = true
		}
	}
}

// announce sends a notice. Nothing else may be reading.
func (f *logFollower) announce(ctx context.Context, notice string) {
	src := f.order.source()
	defer f.order.end(src)
	_ = f.order.put(ctx, src, &skeinv1.LogsResponse{Notice: notice, TimeUnixNano: f.server.Cfg.Now().UnixNano()}) // it fails only if ctx is done
}

// waitingNotice describes the wait for a container, with the reason if a Pod cannot start.
func waitingNotice(pods []*corev1.Pod) string {
	const waiting = "waiting for a Pod to start"
	for _, pod := range pods {
		if problem := core.ProblemOf(pod); problem.Severity >= core.Unschedulable && !core.PodFinished(pod) {
			return waiting + " (pod " + pod.Name + ": " + problem.Reason + ")"
		}
	}
	return waiting
}

// start begins to read the containers that have newly started, and reports whether there are any.
func (f *logFollower) start(ctx context.Context, pods []*corev1.Pod, tailLines int64) (found bool) {
	selected := make(map[types.UID]bool, len(pods))
	for _, pod := range pods {
		selected[pod.UID] = true
	}
	maps.DeleteFunc(f.started, func(uid types.UID, _ []string) bool { return !selected[uid] })

	for _, pod := range pods {
		if f.started[pod.UID] == nil && len(f.started) >= maxLogPods {
			continue
		}

		containers := f.containersOf(pod)
		for _, container := range containers {
			if slices.Contains(f.started[pod.UID], container) {
				continue
			}
			f.started[pod.UID] = append(f.started[pod.UID], container)
			found = true

			req := proto.CloneOf(f.req)
			req.Container = container
			req.TailLines = tailLines
			f.goRead(ctx, pod, req, len(containers) == 1)
		}
	}
	return found
}

// containersOf returns the selected containers of a Pod that have started. With Previous, the node
// chooses them, because only some may have an earlier run.
func (f *logFollower) containersOf(pod *corev1.Pod) (names []string) {
	requested := f.req.GetContainer()
	statuses := slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
	for i := range statuses {
		if hasRun(&statuses[i]) {
			names = append(names, statuses[i].Name)
		}
	}

	isEphemeral := podspec.EphemeralContainer(&pod.Spec, requested) != nil
	switch {
	case len(names) == 0:
		return nil
	case isEphemeral, f.req.GetPrevious(), slices.Contains(names, requested):
		return []string{requested}
	case requested != "":
		return nil
	}
	return names
}

func (f *logFollower) goRead(ctx context.Context, pod *corev1.Pod, req *skeinv1.LogsRequest, onlyRead bool) {
	src := f.order.source() // register before reading starts
	f.reading.Add(1)
	f.wg.Go(func() {
		defer f.ended.Notify()
		defer f.reading.Add(-1)
		defer f.order.end(src)
		f.read(ctx, pod, req, src, onlyRead)
	})
}

// read follows one container. If it belongs to a selected workload, a failure does not end the call.
// The read is then resumed for as long as the Pod should run, because its agent may only be restarting.
func (f *logFollower) read(ctx context.Context, pod *corev1.Pod, req *skeinv1.LogsRequest, src *logSource, onlyRead bool) {
	position := logPosition{}
	if req.GetTailLines() == 0 {
		position.time = f.server.Cfg.Now().UnixNano()
	}

	for announced := false; ; {
		err := f.server.podLogs(ctx, pod, req, func(msg *skeinv1.LogsResponse) error {
			lines := position.advance(linesOf(msg))
			if len(lines) == 0 {
				return nil
			}
			announced = false
			return f.order.put(ctx, src, &skeinv1.LogsResponse{Batch: lines})
		})
		if err == nil || ctx.Err() != nil || !f.server.awaitsPods(f.req) {
			f.record(ctx, pod, err, onlyRead)
			return
		}
		if !announced {
			announced = true
			notice := f.unreadableNotice(ctx, pod, err)
			notice.TimeUnixNano = position.time
			_ = f.order.put(ctx, src, notice) // it fails only if ctx is done
		}

		select {
		case <-ctx.Done():
			return
		case <-time.After(logRetryInterval):
		}
		if !f.shouldRun(pod) {
			return
		}
		position.resume(req, f.server.Cfg.Now())
	}
}

// shouldRun reports whether a Pod still exists, and is neither finished nor being deleted.
func (f *logFollower) shouldRun(pod *corev1.Pod) bool {
	row, exists := f.server.Cfg.Consensus.Store().Get(object.KeyOf(pod))
	if !exists || row.UID != string(pod.UID) {
		return false
	}
	current, err := object.Decode[corev1.Pod](row)
	return err == nil && current.DeletionTimestamp == nil && !core.PodFinished(current)
}

// A logPosition is how far the log of one container has been sent. Lines may have the same time.
type logPosition struct {
	time  int64 // of the last line, in Unix nanoseconds
	count int   // the lines with that time

	resumed  bool // the node is repeating lines
	repeated int  // how many of count it has repeated
}

// resume changes a request so that it starts shortly before the position.
func (p *logPosition) resume(req *skeinv1.LogsRequest, now time.Time) {
	if p.time == 0 {
		return
	}
	p.resumed = true
	p.repeated = 0
	req.TailLines = -1
	req.SinceMs = (max(0, now.Sub(time.Unix(0, p.time))) + resumeSlack).Milliseconds()
}

// advance returns the lines that have not been sent yet.
func (p *logPosition) advance(lines []*skeinv1.LogsResponse) (fresh []*skeinv1.LogsResponse) {
	for _, line := range lines {
		switch at := line.GetTimeUnixNano(); {
		case line.GetNotice() != "":
		case p.resumed && at < p.time:
			continue
		case p.resumed && at == p.time && p.repeated < p.count:
			p.repeated++
			continue
		case at == p.time:
			p.resumed = false
			p.count++
		default:
			*p = logPosition{time: at, count: 1}
		}
		fresh = append(fresh, line)
	}
	return fresh
}
