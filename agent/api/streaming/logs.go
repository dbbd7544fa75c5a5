package streaming

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// maxLogPods bounds how many Pods one call reads at once.
const maxLogPods = 100

// Logs merges the output of the Pods that are meant. Following, it takes in
// Pods that come later.
func (s *Server) Logs(ctx context.Context, req *skeinv1.LogsRequest, stream skeinv1connect.ClusterServiceLogsServerStream) error {
	if err := backend.Need(ctx, backend.RoleView); err != nil {
		return err
	}
	pick, err := s.logPods(req)
	if err != nil {
		return err
	}
	pods, err := pick()
	if err != nil {
		return err
	}
	switch {
	case len(pods) == 0:
		return backend.Errorf(connect.CodeNotFound, backend.ExitFailed, "see what there is with \"skein get pods\"", "no Pod has logs to show")
	case len(pods) > maxLogPods:
		return backend.BadRequest("%d Pods are meant, and %d at most can be read at once; choose with -l", len(pods), maxLogPods)
	}
	if err := backend.KnownContainer(pods[0], req.GetContainer()); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	m := &logMerger{server: s, req: req, stream: stream, cancel: cancel, seen: map[types.UID]bool{}, alone: len(pods) == 1, order: newTimeline(req.GetFollow())}
	m.start(ctx, pods)
	merged := make(chan struct{})
	go func() {
		defer close(merged)
		m.order.run(ctx, req.GetBatches(), m.send)
	}()
	if req.GetFollow() {
		s.followPods(ctx, pick, m)
	}
	m.wait.Wait()
	m.order.close()
	<-merged
	return cmp.Or(m.sendErr, m.err, m.nothingRead())
}

// followPods takes in Pods that come while others are read.
func (s *Server) followPods(ctx context.Context, pick func() ([]*corev1.Pod, error), m *logMerger) {
	watch := s.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindPod})
	defer watch.Close()
	ended := make(chan struct{})
	go func() {
		m.wait.Wait()
		close(ended)
	}()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ended:
			return
		case <-watch.C():
			if pods, err := pick(); err == nil {
				m.start(ctx, pods)
			}
		}
	}
}

// logPods returns how to find the Pods that a request means.
func (s *Server) logPods(req *skeinv1.LogsRequest) (func() ([]*corev1.Pod, error), error) {
	if len(req.GetObjects()) == 0 && req.GetLabelSelector() == "" {
		return nil, backend.BadRequest("say whose logs: a Pod, deploy/NAME, or -l SELECTOR")
	}
	match, err := object.MatchLabels(req.GetLabelSelector())
	if err != nil {
		return nil, backend.BadRequest("%v", err)
	}
	ns := backend.NamespaceOr(req.GetNamespace())
	if len(req.GetObjects()) == 0 {
		return func() ([]*corev1.Pod, error) { return s.Pods(ns, "", match) }, nil
	}
	for _, ref := range req.GetObjects() {
		if ref.GetNamespace() == "" {
			ref.Namespace = ns
		}
	}
	return func() ([]*corev1.Pod, error) {
		var out []*corev1.Pod
		for _, ref := range req.GetObjects() {
			pods, err := s.PodsOf(ref)
			if err != nil {
				return nil, err
			}
			out = append(out, pods...)
		}
		return out, nil
	}, nil
}

// A logMerger reads many Pods into one stream.
type logMerger struct {
	server *Server
	req    *skeinv1.LogsRequest
	stream skeinv1connect.ClusterServiceLogsServerStream
	cancel context.CancelFunc
	alone  bool // one Pod is meant: what is wrong with it fails the call
	wait   sync.WaitGroup
	order  *timeline

	mu      sync.Mutex
	seen    map[types.UID]bool
	sendErr error
	err     error
	read    int  // containers whose output came to its end
	failed  bool // that of another did not
}

func (m *logMerger) start(ctx context.Context, pods []*corev1.Pod) {
	for _, pod := range pods {
		m.mu.Lock()
		fresh := !m.seen[pod.UID] && pod.Spec.NodeName != "" && len(m.seen) < maxLogPods
		if fresh && m.req.GetFollow() && !hasRun(pod) {
			fresh = false // its status will wake us again
		}
		if fresh {
			m.seen[pod.UID] = true
		}
		m.mu.Unlock()
		if !fresh {
			continue
		}
		for _, container := range m.containers(pod) {
			from := m.order.source() // before the first of them is read
			m.wait.Go(func() {
				defer m.order.end(from)
				m.readOne(ctx, pod, container, from)
			})
		}
	}
}

// containers are those of a Pod that are read one by one, so that their lines can be
// put in order; "" for all at once.
func (m *logMerger) containers(pod *corev1.Pod) []string {
	if m.req.GetContainer() != "" || m.req.GetPrevious() {
		return []string{m.req.GetContainer()}
	}
	var names []string
	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if s.State.Running != nil || s.State.Terminated != nil || s.LastTerminationState.Terminated != nil {
			names = append(names, s.Name)
		}
	}
	if len(names) < 2 {
		return []string{""}
	}
	return names
}

func hasRun(pod *corev1.Pod) bool {
	for _, s := range pod.Status.ContainerStatuses {
		if s.State.Running != nil || s.State.Terminated != nil || s.LastTerminationState.Terminated != nil {
			return true
		}
	}
	return false
}

func (m *logMerger) send(msg *skeinv1.LogsResponse) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.sendErr == nil {
		if m.sendErr = m.stream.Send(msg); m.sendErr != nil {
			m.cancel()
		}
	}
	return m.sendErr
}

// nothingRead is an error where there were logs to read and none could be. What is wrong
// with each Pod was sent as a notice.
func (m *logMerger) nothingRead() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.failed || m.read > 0 {
		return nil
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "see how the Pods are with \"skein get pods -o wide\"", "none of the logs that were asked for can be read")
}

func (m *logMerger) readOne(ctx context.Context, pod *corev1.Pod, container string, from *logSource) {
	req := proto.CloneOf(m.req)
	req.Container = container
	err := m.server.podLogs(ctx, pod, req, func(msg *skeinv1.LogsResponse) error { return m.order.put(ctx, from, msg) })
	if ctx.Err() != nil {
		return
	}
	m.mu.Lock()
	if err == nil {
		m.read++
	} else {
		m.failed = true
	}
	m.mu.Unlock()
	if err == nil {
		return
	}
	if m.alone && container == m.req.GetContainer() {
		m.mu.Lock()
		m.err = err
		m.mu.Unlock()
		return
	}
	_ = m.send(&skeinv1.LogsResponse{Pod: pod.Name, Notice: "no logs of pod " + pod.Name + ": " + m.server.ErrorText(ctx, err)}) // send keeps its own error
}

// podLogs reads one Pod from the machine that it runs on.
func (s *Server) podLogs(ctx context.Context, pod *corev1.Pod, req *skeinv1.LogsRequest, send func(*skeinv1.LogsResponse) error) error {
	err := s.readLogs(ctx, pod, req, send)
	var missing backend.NotFound
	if err == nil || !errors.As(err, &missing) && connect.CodeOf(err) != connect.CodeNotFound {
		return err
	}
	what, hint := "output", "see how it is with \"skein describe pod/"+pod.Name+"\""
	if req.GetPrevious() {
		what, hint = "output of an earlier run", "leave out -p to see the run that is there"
	}
	return backend.Errorf(connect.CodeNotFound, backend.ExitFailed, hint, "no %s of pod %q is kept", what, pod.Name)
}

func (s *Server) readLogs(ctx context.Context, pod *corev1.Pod, req *skeinv1.LogsRequest, send func(*skeinv1.LogsResponse) error) error {
	ask := &skeinv1.PodLogsRequest{
		Namespace: pod.Namespace, Pod: pod.Name, Uid: string(pod.UID), Container: req.GetContainer(),
		Follow: req.GetFollow(), Previous: req.GetPrevious(), SinceMs: req.GetSinceMs(), TailLines: req.GetTailLines(),
		Batches: req.GetBatches(),
	}
	if pod.Spec.NodeName == s.Cfg.Name {
		return s.Cfg.Pods.PodLogs(ctx, ask, send)
	}
	remote, err := s.Cfg.Peers.Client(pod.Spec.NodeName).PodLogs(ctx, ask)
	if err != nil {
		return s.Unreachable(pod.Spec.NodeName, err)
	}
	defer func() { _ = remote.Close() }()
	for {
		msg, err := remote.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return s.Unreachable(pod.Spec.NodeName, err)
		}
		if err := send(msg); err != nil {
			return err
		}
	}
}

// Tail returns the last lines that a Pod has written, for an explanation. Where it has
// several containers each line names its own.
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

// PodLogs serves the output of a Pod of this machine, to a voter, which has
// checked that its person may see it.
func (s *Server) PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, stream skeinv1connect.PeerServicePodLogsServerStream) error {
	if err := s.FromVoter(ctx); err != nil {
		return err
	}
	return s.Cfg.Pods.PodLogs(ctx, req, stream.Send)
}
