package streaming

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// execServer is the server side of an Exec stream on either the client or the peer service.
type execServer interface {
	Receive() (*skeinv1.ExecRequest, error)
	Send(*skeinv1.ExecResponse) error
}

// Exec runs a command in a container on the Pod's node.
func (s *Server) Exec(ctx context.Context, stream skeinv1connect.ClusterServiceExecServerStream) error {
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	start := execStart(first)
	if start == nil || start.GetPod() == nil {
		return backend.BadRequest("the first message must name a Pod and a command")
	}
	notify := func(reason string) error {
		line := "skein: " + reason + "\n"
		if start.GetTty() {
			line += "\r" // the terminal is in raw mode
		}
		return stream.Send(&skeinv1.ExecResponse{Message: &skeinv1.ExecResponse_Stderr{Stderr: []byte(line)}})
	}
	if err := s.awaitOpen(ctx, start.GetPod(), notify); err != nil {
		return err
	}
	pod, err := s.execPod(start)
	if err != nil {
		return err
	}
	if pod.Spec.NodeName == "" {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `for details, run "skein describe pod/`+pod.Name+"\"", "pod %q is not scheduled on a node yet", pod.Name)
	}
	start.Container, err = selectContainer(pod, start.GetContainer())
	if err != nil {
		return err
	}
	options := &corev1.PodExecOptions{
		Container: start.GetContainer(), Command: start.GetCommand(), Stdin: start.GetStdin(), Stdout: true, Stderr: !start.GetTty(), TTY: start.GetTty(),
	}
	if err := s.admit(ctx, pod, "exec", options); err != nil {
		return err
	}
	return s.RelayExec(ctx, pod, first, stream)
}

// serverStream is the server side of a bidirectional stream.
type serverStream[Q, A any] interface {
	Receive() (Q, error)
	Send(A) error
}

type clientStream[Q, A any] interface {
	Send(Q) error
	Receive() (A, error)
	CloseSend() error
	Close() error
}

// Splice relays a client's stream, starting with first, to another node, and relays the responses
// back. It returns when the response stream ends or the streams' context is done.
func Splice[Q, A any](s *Server, node string, client serverStream[Q, A], remote clientStream[Q, A], first Q) error {
	defer func() { _ = remote.Close() }()
	sendErr := remote.Send(first)
	if sendErr != nil && !errors.Is(sendErr, io.EOF) { // after EOF the response carries the error
		return s.Unreachable(node, sendErr)
	}
	go func() {
		for {
			msg, err := client.Receive()
			if err != nil {
				_ = remote.CloseSend() // the response carries the result
				return
			}
			if remote.Send(msg) != nil {
				return
			}
		}
	}()
	for {
		msg, err := remote.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil && sendErr == nil && backend.IsUnreachable(err) {
			s.Log.Debug("lost connection to node", "node", node, "err", err)
			return lostConnection(node)
		}
		if err != nil {
			return s.Unreachable(node, err)
		}
		if err := client.Send(msg); err != nil {
			return err
		}
	}
}

// lostConnection returns the error for a node that disconnected in the middle of a call.
func lostConnection(node string) error {
	return backend.Errorf(connect.CodeUnavailable, backend.ExitLost, `check the nodes with "skein node ls"`,
		"lost the connection to node %s; the command may still be running there", node)
}

// PodExec runs a command in a Pod on this node. The calling voter has already authorized the
// client.
func (s *Server) PodExec(ctx context.Context, stream skeinv1connect.PeerServicePodExecServerStream) error {
	if err := s.RequireVoter(ctx); err != nil {
		return err
	}
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	start := execStart(first)
	if start == nil {
		return backend.BadRequest("the first message must name a command")
	}
	return s.execLocal(ctx, start, stream)
}

// execPod returns the Pod to run a command in.
func (s *Server) execPod(start *skeinv1.ExecStart) (*corev1.Pod, error) {
	if start.GetIndex() == 0 {
		return s.SelectPod(start.GetPod())
	}
	pods, err := s.PodsOf(start.GetPod())
	if err != nil {
		return nil, err
	}
	pods = slices.DeleteFunc(pods, func(p *corev1.Pod) bool { return p.DeletionTimestamp != nil || core.PodFinished(p) })
	slices.SortFunc(pods, func(a, b *corev1.Pod) int { // web-2 sorts before web-10
		return cmp.Or(len(a.Name)-len(b.Name), strings.Compare(a.Name, b.Name))
	})
	if n := int(start.GetIndex()); n < 1 || n > len(pods) {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list Pods with "skein get pods"`,
			"Pod index %d is out of range for %s %q, which has %s", n, start.GetPod().GetKind(), start.GetPod().GetName(), backend.Plural(len(pods), "Pod"))
	}
	return pods[start.GetIndex()-1], nil
}

// execStart returns the start message in the first request of an Exec, or nil.
func execStart(first *skeinv1.ExecRequest) *skeinv1.ExecStart {
	return cmp.Or(first.GetStart(), first.GetStartExactly())
}

// execLocal runs the command on this node until it exits or the client disconnects.
func (s *Server) execLocal(ctx context.Context, start *skeinv1.ExecStart, stream execServer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := newTerminal(stream, cancel)
	defer t.close()
	req := backend.ExecRequest{
		UID: start.GetPod().GetName(), Container: start.GetContainer(),
		Command: start.GetCommand(), User: start.GetUser(), Dir: start.GetWorkdir(), Env: start.GetEnv(), TTY: start.GetTty(), Size: start.GetSize(), Resize: t.resize,
		Stdout: t.stdout(), Stderr: t.stderr(),
	}
	if start.GetStdin() {
		req.Stdin = t.stdin
	} else {
		go func() { _, _ = io.Copy(io.Discard, t.stdin) }() // discard input until the pipe closes
	}
	code, err := s.Cfg.Pods.PodExec(ctx, req)
	if err != nil {
		return execError(err)
	}
	return t.exit(code)
}

// programError reports that a command could not be started.
type programError interface {
	error
	NoSuchProgram() bool
}

// execError converts a failure to start a command to a client error, with the exit code that a
// shell would use.
func execError(err error) error {
	var program programError
	if errors.As(err, &program) {
		code := int32(backend.ExitCannotRun)
		if program.NoSuchProgram() {
			code = backend.ExitNoCommand
		}
		return backend.Errorf(connect.CodeFailedPrecondition, code, "", "%v", program)
	}
	if errors.As(err, new(backend.NotFound)) {
		return err
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "exec: %v", err)
}

// readInput forwards the client's input and terminal sizes. It returns nil when the client closes
// its side of the stream, and an error if the client disconnects.
func readInput(stream execServer, stdin *io.PipeWriter, resize chan<- *skeinv1.TerminalSize) error {
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			_ = stdin.CloseWithError(io.EOF) // always nil
			return nil
		}
		if err != nil {
			return err
		}
		switch m := msg.GetMessage().(type) {
		case *skeinv1.ExecRequest_Stdin:
			if _, err := stdin.Write(m.Stdin); err != nil {
				continue // stdin is closed, but resizes still matter
			}
		case *skeinv1.ExecRequest_StdinClosed:
			_ = stdin.CloseWithError(io.EOF) // always nil
		case *skeinv1.ExecRequest_Resize:
			select {
			case resize <- m.Resize:
			default: // drop this size; a newer one will follow
			}
		}
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }
