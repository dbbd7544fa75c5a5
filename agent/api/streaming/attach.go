package streaming

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type (
	insideHandler struct {
		*Server
		skeinv1connect.UnimplementedInsideServiceHandler
	}
	InsidePeerHandler struct {
		*Server
		skeinv1connect.UnimplementedInsidePeerServiceHandler
	}
)

// targetPod authorizes the caller and returns the referenced Pod, which must be scheduled.
func (s *Server) targetPod(ctx context.Context, ref *skeinv1.ObjectRef) (*corev1.Pod, error) {
	if ref == nil || ref.GetName() == "" {
		return nil, backend.BadRequest("the first message must name a Pod")
	}
	if err := s.awaitOpen(ctx, ref, nil); err != nil {
		return nil, err
	}
	pod, err := s.SelectPod(ref)
	if err != nil {
		return nil, err
	}
	if pod.Spec.NodeName == "" {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `for details, run "skein describe pod/`+pod.Name+"\"", "pod %q is not scheduled on a node yet", pod.Name)
	}
	return pod, nil
}

// selectContainer returns the name of the requested container, or else that of the Pod's default one.
func selectContainer(pod *corev1.Pod, requested string) (string, error) {
	if requested == "" {
		return object.MainContainers(pod.Namespace, pod.Labels, &pod.Spec)[0].Name, nil
	}
	return requested, backend.CheckContainer(pod, requested)
}

// admit calls the webhooks that guard a subresource of a Pod. The Kubernetes API does that itself.
func (s *Server) admit(ctx context.Context, pod *corev1.Pod, subresource string, options runtime.Object) error {
	return s.Store.AdmitConnection(ctx, s.Writer(ctx), object.KeyOf(pod), subresource, options)
}

func byUID(pod *corev1.Pod) *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: "pod", Namespace: pod.Namespace, Name: string(pod.UID)}
}

// Attach connects the client to a container on the Pod's node.
func (c *insideHandler) Attach(ctx context.Context, stream skeinv1connect.InsideServiceAttachServerStream) error {
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	start := first.GetStart()
	pod, err := c.targetPod(ctx, start.GetPod())
	if err != nil {
		return err
	}
	start.Container, err = selectContainer(pod, start.GetContainer())
	if err != nil {
		return err
	}
	if start.GetRemove() {
		defer c.removeAttached(ctx, pod)
	}
	if err := c.admit(ctx, pod, "attach", &corev1.PodAttachOptions{Container: start.GetContainer(), Stdin: start.GetStdin(), Stdout: true, Stderr: true}); err != nil {
		return err
	}
	return c.RelayAttach(ctx, pod, first, stream)
}

// removeTimeout limits the deletion of a temporary Pod after its call has ended.
const removeTimeout = 10 * time.Second

// removeAttached deletes a Pod that was created for one call. The server deletes it, rather than
// the client, because the client may have lost its terminal or its connection.
func (c *insideHandler) removeAttached(ctx context.Context, pod *corev1.Pod) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	row, ok := c.Cfg.Consensus.Store().Get(object.KeyOf(pod))
	if !ok || row.UID != string(pod.UID) {
		return
	}
	var err error
	if leader := c.Cfg.Consensus.Leader(); leader == "" || leader == c.Cfg.Name {
		_, err = c.Store.Change(ctx, c.Writer(ctx), store.Options{}, store.Deletion(row.Key, store.DeleteOptions{Grace: new(int64), UID: row.UID}))
	} else {
		req := &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "pod", Namespace: pod.Namespace, Name: pod.Name}}, IgnoreNotFound: true}
		_, err = c.LeaderClient(leader).Delete(ctx, req)
	}
	if err != nil && !backend.HasCode(err, connect.CodeNotFound) {
		c.Log.Warn("failed to delete temporary Pod", "pod", pod.Namespace+"/"+pod.Name, "err", err)
	}
}

// PodAttach implements Attach for a Pod on this node.
func (p *InsidePeerHandler) PodAttach(ctx context.Context, stream skeinv1connect.InsidePeerServicePodAttachServerStream) error {
	if err := p.RequireVoter(ctx); err != nil {
		return err
	}
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	if first.GetStart() == nil {
		return backend.BadRequest("the first message must name a Pod")
	}
	return p.attachLocal(ctx, first.GetStart(), stream)
}

// attachStream adapts an Attach stream to the Exec stream interface.
type attachStream struct {
	serverStream[*skeinv1.AttachRequest, *skeinv1.ExecResponse]
}

func (a attachStream) Receive() (*skeinv1.ExecRequest, error) {
	msg, err := a.serverStream.Receive()
	return msg.GetInput(), err
}

// attachLocal attaches to a container on this node until it exits or the client disconnects.
func (s *Server) attachLocal(ctx context.Context, start *skeinv1.AttachStart, client serverStream[*skeinv1.AttachRequest, *skeinv1.ExecResponse]) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream := attachStream{client}
	t := newTerminal(stream, cancel)
	defer t.close()
	req := backend.AttachRequest{
		UID: start.GetPod().GetName(), Container: start.GetContainer(), Replay: start.GetReplay(),
		Size: start.GetSize(), Resize: t.resize, Stdout: t.stdout(), Stderr: t.stderr(),
	}
	if start.GetStdin() {
		req.Stdin = t.stdin
	} else {
		go func() { _, _ = io.Copy(io.Discard, t.stdin) }() // discard input until the pipe closes
	}
	code, err := s.Cfg.Containers.PodAttach(ctx, req)
	if err != nil {
		return attachError(ctx, err)
	}
	return t.exit(code)
}

func attachError(ctx context.Context, err error) error {
	var missing backend.NotFound
	if errors.As(err, &missing) || ctx.Err() != nil {
		return err
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "%v", err)
}

// terminal is the server side of an interactive stream.
type terminal struct {
	stream execServer
	cancel context.CancelFunc // cancels the call when the client disconnects
	stdin  *io.PipeReader
	resize chan *skeinv1.TerminalSize
	mu     sync.Mutex // serializes Send
	closed bool       // the call has ended; Send is no longer allowed
}

// newTerminal starts reading the client's input.
func newTerminal(stream execServer, cancel context.CancelFunc) *terminal {
	stdin, stdinWriter := io.Pipe()
	t := &terminal{stream: stream, cancel: cancel, stdin: stdin, resize: make(chan *skeinv1.TerminalSize, 8)}
	go func() {
		defer close(t.resize)
		err := readInput(stream, stdinWriter, t.resize)
		_ = stdinWriter.CloseWithError(io.EOF) // always nil
		if err != nil {
			cancel() // the client disconnected; stop the command
		}
	}()
	return t
}

// close must be called before the handler returns, because the response must not be used after
// that. close waits for any write in progress and rejects later writes, since output may still be
// copied after the command has exited.
func (t *terminal) close() {
	_ = t.stdin.Close() // always nil
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
}

func (t *terminal) send(msg *skeinv1.ExecResponse) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return io.ErrClosedPipe
	}
	return t.stream.Send(msg)
}

func (t *terminal) writer(wrap func([]byte) *skeinv1.ExecResponse) io.Writer {
	return writerFunc(func(b []byte) (int, error) {
		if err := t.send(wrap(append([]byte(nil), b...))); err != nil {
			t.cancel()
			return 0, err
		}
		return len(b), nil
	})
}

func (t *terminal) stdout() io.Writer {
	return t.writer(func(b []byte) *skeinv1.ExecResponse {
		return &skeinv1.ExecResponse{Message: &skeinv1.ExecResponse_Stdout{Stdout: b}}
	})
}

func (t *terminal) stderr() io.Writer {
	return t.writer(func(b []byte) *skeinv1.ExecResponse {
		return &skeinv1.ExecResponse{Message: &skeinv1.ExecResponse_Stderr{Stderr: b}}
	})
}

// exit sends the exit code.
func (t *terminal) exit(code int) error {
	return t.send(&skeinv1.ExecResponse{Message: &skeinv1.ExecResponse_ExitCode{ExitCode: int32(code)}})
}
