package maintenance

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	chunkSize = 256 << 10
	// callTimeout limits a report or a command. It is well below the lifetime of a ticket.
	callTimeout = 5 * time.Second
)

// peerHandler implements MaintenancePeerService.
type peerHandler struct{ *Server }

func (p peerHandler) InspectHost(ctx context.Context, req *skeinv1.InspectHostRequest) (*skeinv1.HostReport, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return p.Host.Inspect(ctx, req)
}

func (p peerHandler) CommandHost(ctx context.Context, c *skeinv1.HostCommand) (*skeinv1.CommandHostResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	if err := p.Host.Command(ctx, c); err != nil {
		return nil, refusal("", "%v", err)
	}
	return &skeinv1.CommandHostResponse{}, nil
}

func (p peerHandler) ReadPackage(_ context.Context, req *skeinv1.ReadPackageRequest, stream skeinv1connect.MaintenancePeerServiceReadPackageServerStream) error {
	f, err := p.Host.OpenPackage(req.GetSha256())
	if err != nil {
		return backend.NotFound{Err: err}
	}
	defer f.Close()
	for chunk := make([]byte, chunkSize); ; {
		n, err := f.Read(chunk)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = stream.Send(&skeinv1.ReadPackageResponse{Chunk: chunk[:n]})
		}
		if err != nil {
			return err
		}
	}
}

func (s *Server) peer(node string) skeinv1connect.MaintenancePeerServiceClient {
	transport := connecthttp.NewTransport(&http.Client{Transport: s.Cfg.Peers.Transport()}, "http://"+node, connecthttp.WithReadMaxBytes(4*chunkSize))
	return skeinv1connect.NewMaintenancePeerServiceClient(connect.NewClient(transport))
}

// FetchPackage reads a package from another node.
func (s *Server) FetchPackage(ctx context.Context, node, checksum string) (io.ReadCloser, error) {
	stream, err := s.peer(node).ReadPackage(ctx, &skeinv1.ReadPackageRequest{Sha256: checksum})
	if err != nil {
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{&backend.Chunks[*skeinv1.ReadPackageResponse]{Stream: stream}, stream}, nil
}

// Command sends a command to a node.
func (s *Server) Command(ctx context.Context, node string, c *skeinv1.HostCommand) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if node == s.Cfg.Name {
		return s.Host.Command(ctx, c)
	}
	_, err := s.peer(node).CommandHost(ctx, c)
	return err
}

// inspectAll returns the report of each member of the cluster, or nil for one that did not respond.
func (s *Server) inspectAll(ctx context.Context, req *skeinv1.InspectHostRequest) map[string]*skeinv1.HostReport {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	rows := s.Cfg.Consensus.Store().List(object.KindNode, "", "")
	reports := make([]*skeinv1.HostReport, len(rows))
	var calls sync.WaitGroup
	for i, row := range rows {
		calls.Go(func() {
			inspect := s.Host.Inspect
			if row.Key.Name != s.Cfg.Name {
				inspect = s.peer(row.Key.Name).InspectHost
			}
			if report, err := inspect(ctx, req); err == nil {
				reports[i] = report
			}
		})
	}
	calls.Wait()
	out := map[string]*skeinv1.HostReport{}
	for i, row := range rows {
		out[row.Key.Name] = reports[i]
	}
	return out
}
