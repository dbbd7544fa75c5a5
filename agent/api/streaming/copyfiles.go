package streaming

import (
	"context"
	"errors"
	"io"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// copyChunk is the maximum amount of file data in one message, in bytes.
const copyChunk = 64 << 10

// copyError converts a CopyError to an error for the client.
func copyError(err error) error {
	var copyErr backend.CopyError
	if errors.As(err, &copyErr) {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "%v", copyErr.Err)
	}
	return err
}

// CopyOut streams files out of a container on the Pod's node.
func (c *insideHandler) CopyOut(ctx context.Context, req *skeinv1.CopyOutRequest, stream skeinv1connect.InsideServiceCopyOutServerStream) error {
	notify := func(reason string) error { return stream.Send(&skeinv1.CopyOutResponse{Notice: reason}) }
	if err := c.awaitOpen(ctx, req.GetPod(), notify); err != nil {
		return err
	}
	pod, err := c.targetPod(ctx, req.GetPod())
	if err != nil {
		return err
	}
	req.Container, err = selectContainer(pod, req.GetContainer())
	if err != nil {
		return err
	}
	if err := c.admit(ctx, pod, "exec", &corev1.PodExecOptions{Container: req.GetContainer(), Command: []string{"skein", "cp", req.GetPath(), "-"}, Stdout: true}); err != nil {
		return err
	}
	req.Pod, err = c.reach(pod)
	if err != nil {
		return err
	}
	if pod.Spec.NodeName == c.Cfg.Name {
		return notRunning(pod, req.GetContainer(), c.copyOutLocal(ctx, req, stream.Send))
	}
	remote, err := c.Cfg.Peers.Inside(pod.Spec.NodeName).PodCopyOut(ctx, req)
	if err != nil {
		return c.Unreachable(pod.Spec.NodeName, err)
	}
	defer func() { _ = remote.Close() }()
	for {
		msg, err := remote.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return notRunning(pod, req.GetContainer(), c.Unreachable(pod.Spec.NodeName, err))
		}
		if err := stream.Send(msg); err != nil {
			return err
		}
	}
}

// PodCopyOut implements CopyOut for a Pod on this node.
func (p *InsidePeerHandler) PodCopyOut(ctx context.Context, req *skeinv1.CopyOutRequest, stream skeinv1connect.InsidePeerServicePodCopyOutServerStream) error {
	if err := p.RequireVoter(ctx); err != nil {
		return err
	}
	return p.copyOutLocal(ctx, req, stream.Send)
}

func (s *Server) copyOutLocal(ctx context.Context, req *skeinv1.CopyOutRequest, send func(*skeinv1.CopyOutResponse) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var sendErr error
	notices, err := s.Cfg.Containers.PodCopyOut(ctx, req, writerFunc(func(b []byte) (int, error) {
		for rest := b; len(rest) > 0; {
			n := min(len(rest), copyChunk)
			if sendErr = send(&skeinv1.CopyOutResponse{Chunk: append([]byte(nil), rest[:n]...)}); sendErr != nil {
				cancel()
				return 0, sendErr
			}
			rest = rest[n:]
		}
		return len(b), nil
	}))
	if sendErr != nil {
		return sendErr
	}
	for _, n := range notices {
		if err := send(&skeinv1.CopyOutResponse{Notice: n}); err != nil {
			return err
		}
	}
	return copyError(err)
}

// CopyIn streams files into a container on the Pod's node.
func (c *insideHandler) CopyIn(ctx context.Context, stream skeinv1connect.InsideServiceCopyInServerStream) (*skeinv1.CopyInResponse, error) {
	first, err := stream.Receive()
	if err != nil {
		return nil, missingFirst(err)
	}
	start := first.GetStart()
	pod, err := c.targetPod(ctx, start.GetPod())
	if err != nil {
		return nil, err
	}
	start.Container, err = selectContainer(pod, start.GetContainer())
	if err != nil {
		return nil, err
	}
	if err := c.admit(ctx, pod, "exec", &corev1.PodExecOptions{Container: start.GetContainer(), Command: []string{"skein", "cp", "-", start.GetPath()}, Stdin: true}); err != nil {
		return nil, err
	}
	start.Pod, err = c.reach(pod)
	if err != nil {
		return nil, err
	}
	if pod.Spec.NodeName == c.Cfg.Name {
		resp, err := c.copyInLocal(ctx, first, stream.Receive)
		return resp, notRunning(pod, start.GetContainer(), err)
	}
	remote, err := c.Cfg.Peers.Inside(pod.Spec.NodeName).PodCopyIn(ctx)
	if err != nil {
		return nil, c.Unreachable(pod.Spec.NodeName, err)
	}
	for msg := first; ; {
		if err := remote.Send(msg); err != nil {
			break // the response carries the error
		}
		if msg, err = stream.Receive(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err // canceling ctx aborts the remote call
		}
	}
	resp, err := remote.CloseAndReceive()
	if err != nil {
		return nil, notRunning(pod, start.GetContainer(), c.Unreachable(pod.Spec.NodeName, err))
	}
	return resp, nil
}

func missingFirst(err error) error {
	if errors.Is(err, io.EOF) {
		return backend.BadRequest("the first message must name the destination")
	}
	return err
}

// PodCopyIn implements CopyIn for a Pod on this node.
func (p *InsidePeerHandler) PodCopyIn(ctx context.Context, stream skeinv1connect.InsidePeerServicePodCopyInServerStream) (*skeinv1.CopyInResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	first, err := stream.Receive()
	if err != nil {
		return nil, missingFirst(err)
	}
	if first.GetStart() == nil {
		return nil, backend.BadRequest("the first message must name the destination")
	}
	return p.copyInLocal(ctx, first, stream.Receive)
}

func (s *Server) copyInLocal(ctx context.Context, first *skeinv1.CopyInRequest, receive func() (*skeinv1.CopyInRequest, error)) (*skeinv1.CopyInResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, w := io.Pipe()
	go func() { // exits when the call's stream ends
		for msg := first; ; {
			if _, err := w.Write(msg.GetChunk()); err != nil {
				return
			}
			var err error
			if msg, err = receive(); err != nil {
				if errors.Is(err, io.EOF) { // readers need the unwrapped io.EOF
					err = io.EOF
				}
				_ = w.CloseWithError(err) // always nil
				return
			}
		}
	}()
	defer func() { _ = r.Close() }() // always nil
	notices, err := s.Cfg.Containers.PodCopyIn(ctx, first.GetStart(), r)
	if err != nil {
		return nil, copyError(err)
	}
	return &skeinv1.CopyInResponse{Notices: notices}, nil
}
