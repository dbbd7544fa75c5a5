package streaming

import (
	"context"
	"errors"
	"io"

	corev1 "k8s.io/api/core/v1"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The methods in this file connect a client's stream to a scheduled Pod, on this node or on
// another. The caller must have authorized the client.

// RelayExec runs a command in a container.
func (s *Server) RelayExec(ctx context.Context, pod *corev1.Pod, first *skeinv1.ExecRequest, client execServer) error {
	start := execStart(first)
	ref, err := s.reach(pod)
	if err != nil {
		return err
	}
	start.Pod = ref
	if pod.Spec.NodeName == s.Cfg.Name {
		return notRunning(pod, start.GetContainer(), s.execLocal(ctx, start, client))
	}
	remote, err := s.Cfg.Peers.Client(pod.Spec.NodeName).PodExec(ctx)
	if err != nil {
		return s.Unreachable(pod.Spec.NodeName, err)
	}
	defer closeSendOnDone(ctx, remote)()
	return notRunning(pod, start.GetContainer(), Splice(s, pod.Spec.NodeName, client, remote, first))
}

// RelayAttach attaches to a container.
func (s *Server) RelayAttach(ctx context.Context, pod *corev1.Pod, first *skeinv1.AttachRequest, client serverStream[*skeinv1.AttachRequest, *skeinv1.ExecResponse]) error {
	start := first.GetStart()
	ref, err := s.reach(pod)
	if err != nil {
		return err
	}
	start.Pod = ref
	if pod.Spec.NodeName == s.Cfg.Name {
		return notRunning(pod, start.GetContainer(), s.attachLocal(ctx, start, client))
	}
	remote, err := s.Cfg.Peers.Inside(pod.Spec.NodeName).PodAttach(ctx)
	if err != nil {
		return s.Unreachable(pod.Spec.NodeName, err)
	}
	defer closeSendOnDone(ctx, remote)()
	return notRunning(pod, start.GetContainer(), Splice(s, pod.Spec.NodeName, client, remote, first))
}

// RelayPort relays one connection to the port that first names.
func (s *Server) RelayPort(ctx context.Context, pod *corev1.Pod, first *skeinv1.PortForwardRequest, client serverStream[*skeinv1.PortForwardRequest, *skeinv1.PortForwardResponse]) error {
	ref, err := s.reach(pod)
	if err != nil {
		return err
	}
	first.Pod = ref
	if pod.Spec.NodeName == s.Cfg.Name {
		return s.forwardLocal(ctx, first, client)
	}
	remote, err := s.Cfg.Peers.Inside(pod.Spec.NodeName).PodForward(ctx)
	if err != nil {
		return s.Unreachable(pod.Spec.NodeName, err)
	}
	defer closeSendOnDone(ctx, remote)()
	return Splice(s, pod.Spec.NodeName, client, remote, first)
}

// RelayLogs sends the logs that req selects.
func (s *Server) RelayLogs(ctx context.Context, pod *corev1.Pod, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	req.Namespace = pod.Namespace
	req.Pod = pod.Name
	req.Uid = string(pod.UID)
	if pod.Spec.NodeName == s.Cfg.Name {
		return s.Cfg.Pods.PodLogs(ctx, req, send)
	}
	remote, err := s.Cfg.Peers.Client(pod.Spec.NodeName).PodLogs(ctx, req)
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

// closeSendOnDone ends the requests of a stream when ctx is done. The transport does not notice a
// cancellation while it waits for the next request, so an idle stream would outlive its token.
func closeSendOnDone(ctx context.Context, remote interface{ CloseSend() error }) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = remote.CloseSend() }) // the response carries the result
}
