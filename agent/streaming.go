package agent

import (
	"context"
	"errors"
	"io"
	"net"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/runc"
)

// pods gives the API access to this node's Pods.
type pods struct{ agent *Agent }

func (p pods) PodLogs(ctx context.Context, req *skeinv1.PodLogsRequest, send func(*skeinv1.LogsResponse) error) error {
	return convertNotFound(p.agent.node.PodLogs(ctx, req, send))
}

func (p pods) PodExec(ctx context.Context, req backend.ExecRequest) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	spec := container.ExecSpec{
		Args: req.Command, User: req.User, Dir: req.Dir, Env: req.Env, TTY: req.TTY, Stdin: req.Stdin, Stdout: req.Stdout, Stderr: req.Stderr,
		Size: convertSize(req.Size), Resize: convertSizes(ctx, req.Resize),
	}
	code, err := p.agent.node.PodExec(ctx, req.UID, req.Container, spec)
	return code, convertNotFound(err)
}

func (p pods) PodAttach(ctx context.Context, req backend.AttachRequest) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	code, err := p.agent.node.PodAttach(ctx, req.UID, req.Container, container.AttachSpec{
		Stdin: req.Stdin, Stdout: req.Stdout, Stderr: req.Stderr,
		Size: convertSize(req.Size), Resize: convertSizes(ctx, req.Resize), Replay: req.Replay,
	})
	return code, convertNotFound(err)
}

func (p pods) PodCopyOut(ctx context.Context, req *skeinv1.CopyOutRequest, w io.Writer) ([]string, error) {
	notices, err := p.agent.node.PodCopyOut(ctx, req.GetPod().GetName(), req.GetContainer(), req.GetPath(), w)
	return notices, convertCopyError(err)
}

func (p pods) PodCopyIn(ctx context.Context, req *skeinv1.CopyInStart, r io.Reader) ([]string, error) {
	spec := container.CopySpec{Path: req.GetPath(), Archive: req.GetArchive()}
	notices, err := p.agent.node.PodCopyIn(ctx, req.GetPod().GetName(), req.GetContainer(), spec, r)
	return notices, convertCopyError(err)
}

func (p pods) PodDial(ctx context.Context, uid string, port uint16) (net.Conn, error) {
	conn, err := p.agent.node.PodDial(ctx, uid, port)
	return conn, convertNotFound(err)
}

func (p pods) PodRecord(uid string) ([]byte, error) {
	record, err := p.agent.node.PodRecord(uid)
	return record, convertNotFound(err)
}

func (p pods) Usage(ctx context.Context) ([]*skeinv1.ContainerUsage, error) {
	return p.agent.node.Usage(ctx)
}

func (p pods) Samples(ctx context.Context, uids ...string) ([]*skeinv1.ContainerSample, error) {
	return p.agent.node.Samples(ctx, uids...)
}

// convertCopyError converts a file copy error to the API's error type.
func convertCopyError(err error) error {
	var copyErr *runc.CopyError
	if errors.As(err, &copyErr) {
		return backend.CopyError{Err: err}
	}
	return convertNotFound(err)
}

// convertSizes converts and forwards terminal sizes until ctx is done.
func convertSizes(ctx context.Context, from <-chan *skeinv1.TerminalSize) <-chan container.Size {
	if from == nil {
		return nil
	}
	sizes := make(chan container.Size)
	go func() {
		defer close(sizes)
		for s := range from {
			select {
			case sizes <- convertSize(s):
			case <-ctx.Done():
				return
			}
		}
	}()
	return sizes
}

func convertSize(s *skeinv1.TerminalSize) container.Size {
	return container.Size{Columns: uint16(min(s.GetColumns(), 1<<16-1)), Rows: uint16(min(s.GetRows(), 1<<16-1))} //nolint:gosec // clamped
}

// convertNotFound converts container.ErrNotFound to the API's error type.
func convertNotFound(err error) error {
	if errors.Is(err, container.ErrNotFound) {
		return backend.NotFound{Err: err}
	}
	return err
}
