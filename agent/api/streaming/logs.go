package streaming

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// maxLogPods limits how many Pods one call reads at once.
const maxLogPods = 100

// Logs streams the merged output of the selected Pods. When following, it also picks up Pods that
// start later, and waits for those of the selected workloads.
func (s *Server) Logs(ctx context.Context, req *skeinv1.LogsRequest, stream skeinv1connect.ClusterServiceLogsServerStream) error {
	listPods, err := s.logPods(req)
	if err != nil {
		return err
	}
	if age := s.emptyJobAge(req); age > 0 && !req.GetHistory() && !req.GetPrevious() {
		req.History = true
		req.SinceMs = min(age.Milliseconds(), cmp.Or(req.GetSinceMs(), math.MaxInt64))
	}
	if usesArchive(req) || req.GetGrep() != "" || req.GetUntilMs() > 0 {
		return s.searchLogs(ctx, req, listPods, stream.Send)
	}
	return s.streamLogs(ctx, req, listPods, stream.Send)
}

// emptyJobAge returns the age of the Job that a request names, if the Job has ended and has no Pods
// left, so that its output is only in the archive. Otherwise it returns 0. The age excludes the
// output of an earlier Job with the same name.
func (s *Server) emptyJobAge(req *skeinv1.LogsRequest) time.Duration {
	if len(req.GetObjects()) != 1 || req.GetObjects()[0].GetKind() == "" {
		return 0
	}
	ref := req.GetObjects()[0]
	row, kind, err := s.Row(ref)
	if err != nil || kind.Ended == nil || kind.Name == object.KindPod {
		return 0
	}
	job, err := object.DecodeAny(row)
	if err != nil || !kind.Ended(job) {
		return 0
	}
	if pods, err := s.PodsOf(ref); err != nil || len(pods) > 0 {
		return 0
	}
	return s.Cfg.Now().Sub(job.GetCreationTimestamp().Time) + time.Second
}

// checkLogPods returns an error unless the logs of the Pods can be read from their shims.
func checkLogPods(pods []*corev1.Pod, container string) error {
	switch {
	case len(pods) == 0:
		return backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list Pods with "skein get pods"`, "no matching Pods found")
	case len(pods) > maxLogPods:
		return backend.BadRequest("%d Pods match, but at most %d can be read at once; narrow the selection with -l", len(pods), maxLogPods)
	}
	return backend.CheckContainer(pods[0], container)
}

// streamLogs sends the output that the shims hold.
func (s *Server) streamLogs(ctx context.Context, req *skeinv1.LogsRequest, listPods func() ([]*corev1.Pod, error), send func(*skeinv1.LogsResponse) error) error {
	pods, err := listPods()
	if err != nil {
		return err
	}
	if len(pods) > 0 || !s.awaitsPods(req) {
		if err := checkLogPods(pods, req.GetContainer()); err != nil {
			return err
		}
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	m := &logMerger{server: s, req: req, out: send, cancel: cancel, singlePod: len(pods) == 1, order: newTimeline(req.GetFollow())}
	f := newLogFollower(m, listPods)
	if req.GetFollow() {
		f.start(ctx, pods, req.GetTailLines())
	} else {
		m.start(ctx, pods)
	}

	merged := make(chan struct{})
	go func() {
		defer close(merged)
		m.order.run(ctx, req.GetBatches(), m.send)
	}()
	if req.GetFollow() {
		f.run(ctx)
	}
	m.wg.Wait()
	m.order.close()
	<-merged
	return cmp.Or(m.sendErr, m.err, m.nothingRead())
}

// logPods returns a function that lists the Pods a request selects. If an object is missing, the
// function returns the error together with the Pods of the others.
func (s *Server) logPods(req *skeinv1.LogsRequest) (func() ([]*corev1.Pod, error), error) {
	if len(req.GetObjects()) == 0 && req.GetLabelSelector() == "" {
		return nil, backend.BadRequest("specify a Pod, deploy/NAME or -l SELECTOR")
	}
	match, err := object.MatchLabels(req.GetLabelSelector())
	if err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	ns := backend.NamespaceOrDefault(req.GetNamespace())
	if len(req.GetObjects()) == 0 {
		return func() ([]*corev1.Pod, error) { return s.Pods(ns, "", match) }, nil
	}
	for _, ref := range req.GetObjects() {
		if ref.GetNamespace() == "" {
			ref.Namespace = ns
		}
	}
	return func() (out []*corev1.Pod, first error) {
		for _, ref := range req.GetObjects() {
			pods, err := s.PodsOf(ref)
			first = cmp.Or(first, err)
			out = append(out, pods...)
		}
		return out, first
	}, nil
}

// logMerger merges the logs of several Pods into one stream.
type logMerger struct {
	server    *Server
	req       *skeinv1.LogsRequest
	out       func(*skeinv1.LogsResponse) error
	cancel    context.CancelFunc
	singlePod bool // only one Pod is selected, so its error fails the call
	wg        sync.WaitGroup
	order     *timeline

	mu      sync.Mutex
	sendErr error
	err     error
	read    int  // containers whose logs were read to the end
	failed  bool // reading at least one container failed
}

func (m *logMerger) start(ctx context.Context, pods []*corev1.Pod) {
	started := map[types.UID]bool{} // two objects may select the same Pod
	for _, pod := range pods {
		if started[pod.UID] || pod.Spec.NodeName == "" {
			continue
		}
		started[pod.UID] = true

		for _, container := range logContainers(m.req, pod) {
			req := proto.CloneOf(m.req)
			req.Container = container
			src := m.order.source() // register before reading starts
			m.wg.Go(func() {
				defer m.order.end(src)
				err := m.server.podLogs(ctx, pod, req, func(msg *skeinv1.LogsResponse) error { return m.order.put(ctx, src, msg) })
				m.record(ctx, pod, err, container == m.req.GetContainer())
			})
		}
	}
}

// logContainers returns the containers to read separately, so that their lines can be ordered. A
// result with the single name "" means that the whole Pod is read as one stream.
func logContainers(req *skeinv1.LogsRequest, pod *corev1.Pod) []string {
	if req.GetContainer() != "" || req.GetPrevious() {
		return []string{req.GetContainer()}
	}
	var names []string
	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if hasRun(&s) {
			names = append(names, s.Name)
		}
	}
	if len(names) < 2 {
		return []string{""}
	}
	return names
}

func hasRun(s *corev1.ContainerStatus) bool {
	return s.State.Running != nil || s.State.Terminated != nil || s.LastTerminationState.Terminated != nil
}

func (m *logMerger) send(msg *skeinv1.LogsResponse) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.sendErr == nil {
		m.sendErr = m.out(msg)
		if m.sendErr != nil {
			m.cancel()
		}
	}
	return m.sendErr
}

// nothingRead returns an error if every attempt to read logs failed. The individual errors were
// sent as notices.
func (m *logMerger) nothingRead() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.failed || m.read > 0 {
		return nil
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `check the Pods with "skein get pods -o wide"`, "none of the requested logs could be read")
}

// record notes how a read has ended. onlyRead is true if the Pod had no other.
func (m *logMerger) record(ctx context.Context, pod *corev1.Pod, err error, onlyRead bool) {
	if ctx.Err() != nil {
		return
	}

	failsCall := m.singlePod && onlyRead
	m.mu.Lock()
	switch {
	case err == nil:
		m.read++
	case failsCall:
		m.err = err
	default:
		m.failed = true
	}
	m.mu.Unlock()

	if err != nil && !failsCall {
		_ = m.send(m.unreadableNotice(ctx, pod, err)) // send records its own error
	}
}

func (m *logMerger) unreadableNotice(ctx context.Context, pod *corev1.Pod, err error) *skeinv1.LogsResponse {
	return &skeinv1.LogsResponse{Pod: pod.Name, Notice: "cannot read the logs of pod " + pod.Name + ": " + m.server.ErrorText(ctx, err)}
}

// podLogs reads the logs of one Pod from its node.
func (s *Server) podLogs(ctx context.Context, pod *corev1.Pod, req *skeinv1.LogsRequest, send func(*skeinv1.LogsResponse) error) error {
	err := s.RelayLogs(ctx, pod, &skeinv1.PodLogsRequest{
		Container: req.GetContainer(), Follow: req.GetFollow(), Previous: req.GetPrevious(),
		SinceMs: req.GetSinceMs(), TailLines: req.GetTailLines(), Batches: req.GetBatches(),
	}, send)
	var missing backend.NotFound
	if err == nil || !errors.As(err, &missing) && connect.CodeOf(err) != connect.CodeNotFound {
		return err
	}
	subject := "logs"
	hint := `for details, run "skein describe pod/` + pod.Name + "\""
	if req.GetPrevious() {
		subject = "previous logs"
		hint = "omit -p to see the current run"
	}
	return backend.Errorf(connect.CodeNotFound, backend.ExitFailed, hint, "no %s found for pod %q", subject, pod.Name)
}

// Tail returns the last lines of a Pod's output, for use in explanations. If the Pod has several
// containers, each line is prefixed with its container's name.
func (s *Server) Tail(ctx context.Context, pod *corev1.Pod, lines int64) []string {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var out []string
	keep := func(msg *skeinv1.LogsResponse) error {
		if msg.GetNotice() != "" {
			return nil
		}
		line := string(msg.GetLine())
		if len(pod.Spec.InitContainers)+len(pod.Spec.Containers) > 1 && msg.GetContainer() != "" {
			line = msg.GetContainer() + " | " + line
		}
		out = append(out, line)
		return nil
	}
	for _, previous := range []bool{false, true} {
		req := &skeinv1.LogsRequest{TailLines: lines, Previous: previous}
		if err := s.podLogs(ctx, pod, req, keep); err == nil && len(out) > 0 {
			break
		}
	}
	return out
}

// PodLogs streams the output of a Pod on this node to a voter that has authorized the client.
func (s *Server) PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, stream skeinv1connect.PeerServicePodLogsServerStream) error {
	if err := s.RequireVoter(ctx); err != nil {
		return err
	}
	return s.Cfg.Pods.PodLogs(ctx, req, stream.Send)
}
