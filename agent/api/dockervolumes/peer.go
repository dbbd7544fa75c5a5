package dockervolumes

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/volume/dockervolume"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const maxResponse = 1 << 20

type sendFunc func(*skeinv1.TransferLocalVolumesResponse) error

func (s *Server) remote(node string) skeinv1connect.DockerVolumePeerServiceClient {
	client := &http.Client{Transport: s.Cfg.Peers.Transport()}
	transport := connecthttp.NewTransport(client, "http://"+node, connecthttp.WithReadMaxBytes(maxResponse))
	return skeinv1connect.NewDockerVolumePeerServiceClient(connect.NewClient(transport))
}

func (s *Server) directories(ctx context.Context, node string) (volumes, shared string, _ error) {
	if node == s.Cfg.Name {
		volumes, shared = s.Local.Directories()
		return volumes, shared, nil
	}

	response, err := s.remote(node).DescribeLocalDirectories(ctx, &skeinv1.DescribeLocalDirectoriesRequest{})
	if err != nil {
		return "", "", s.Unreachable(node, err)
	}
	return response.GetVolumes(), response.GetShared(), nil
}

// transfer passes the messages of a step on the project's node to send.
func (s *Server) transfer(ctx context.Context, p *dockerproject.Project, step dockerproject.Step, send sendFunc) error {
	if p.Node == s.Cfg.Name {
		return s.transferLocal(ctx, p.Namespace, step, send)
	}

	stream, err := s.remote(p.Node).TransferLocalVolumes(ctx, &skeinv1.TransferLocalVolumesRequest{Namespace: p.Namespace, Step: string(step)})
	if err != nil {
		return s.Unreachable(p.Node, err)
	}
	defer func() { _ = stream.Close() }() // the stream has ended or is no longer needed

	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return s.Unreachable(p.Node, err)
		}
		if err := send(msg); err != nil {
			return err
		}
	}
}

func (s *Server) transferLocal(ctx context.Context, namespace string, step dockerproject.Step, send sendFunc) error {
	var mu sync.Mutex
	report := func(msg *skeinv1.TransferLocalVolumesResponse) {
		mu.Lock()
		defer mu.Unlock()
		_ = send(msg) // a broken stream cancels ctx
	}

	err := s.Local.Do(ctx, namespace, step, dockervolume.Progress{
		Copied: func(bytes int64) { report(&skeinv1.TransferLocalVolumesResponse{CopiedBytes: bytes}) },
		Notice: func(text string) { report(&skeinv1.TransferLocalVolumesResponse{Notice: validText(text)}) },
	})
	if err == nil || ctx.Err() != nil {
		return err
	}
	return send(&skeinv1.TransferLocalVolumesResponse{Problem: validText(err.Error())})
}

// validText returns text as the API requires it. The names of files may contain any bytes.
func validText(text string) string { return strings.ToValidUTF8(text, "?") }

type peerHandler struct {
	skeinv1connect.UnimplementedDockerVolumePeerServiceHandler
	server *Server
}

func (p *peerHandler) DescribeLocalDirectories(ctx context.Context, _ *skeinv1.DescribeLocalDirectoriesRequest) (*skeinv1.DescribeLocalDirectoriesResponse, error) {
	if err := p.server.RequireVoter(ctx); err != nil {
		return nil, err
	}
	volumes, shared := p.server.Local.Directories()
	return &skeinv1.DescribeLocalDirectoriesResponse{Volumes: volumes, Shared: shared}, nil
}

func (p *peerHandler) TransferLocalVolumes(ctx context.Context, req *skeinv1.TransferLocalVolumesRequest, stream skeinv1connect.DockerVolumePeerServiceTransferLocalVolumesServerStream) error {
	if err := p.server.RequireVoter(ctx); err != nil {
		return err
	}
	return p.server.transferLocal(ctx, req.GetNamespace(), dockerproject.Step(req.GetStep()), stream.Send)
}
