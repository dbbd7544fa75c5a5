package volumes

import (
	"context"
	"errors"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/volume/backup"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// ProjectData reads this node's share of the data of Compose projects. See backup.Projects.
type ProjectData interface {
	Plan(ctx context.Context, req *skeinv1.PlanPathsRequest) (*skeinv1.PlanPathsResponse, error)
	Capture(ctx context.Context, start *skeinv1.CaptureProjectStart, w blocks.Writer, caller backup.Caller) error
}

type (
	captureRequest  = skeinv1.CaptureProjectRequest
	captureResponse = skeinv1.CaptureProjectResponse
)

// A ProjectReader reads the data of Compose projects for cluster backups, on any node.
type ProjectReader struct {
	*Server
	// Local must be set before the first request. It stays nil on a simulated host.
	Local ProjectData
}

// RegisterPeer adds ProjectBackupPeerService to server.
func (s *ProjectReader) RegisterPeer(server *connect.Server) {
	skeinv1connect.RegisterProjectBackupPeerServiceHandler(server, &projectPeerHandler{reader: s})
}

type projectPeerHandler struct {
	reader *ProjectReader
	skeinv1connect.UnimplementedProjectBackupPeerServiceHandler
}

func (h *projectPeerHandler) authorize(ctx context.Context) error {
	if err := h.reader.RequireVoter(ctx); err != nil {
		return err
	}
	if h.reader.Local == nil {
		return connect.NewError(connect.CodeUnimplemented, "the node does not store its data on a disk")
	}
	return nil
}

// PlanPaths implements ProjectBackupPeerService.
func (h *projectPeerHandler) PlanPaths(ctx context.Context, req *skeinv1.PlanPathsRequest) (*skeinv1.PlanPathsResponse, error) {
	if err := h.authorize(ctx); err != nil {
		return nil, err
	}
	out, err := h.reader.Local.Plan(ctx, req)
	return out, backupError(err)
}

// CaptureProject implements ProjectBackupPeerService.
func (h *projectPeerHandler) CaptureProject(ctx context.Context, caller skeinv1connect.ProjectBackupPeerServiceCaptureProjectServerStream) error {
	if err := h.authorize(ctx); err != nil {
		return err
	}

	err := h.reader.serveCapture(ctx, caller)
	if errors.Is(err, backupsource.ErrBusy) {
		return backend.Errorf(connect.CodeAborted, backend.ExitFailed, "", "%v", err)
	}
	return err
}

// serveCapture is the callee's side of CaptureProject.
func (s *ProjectReader) serveCapture(ctx context.Context, caller stream[captureResponse, captureRequest]) error {
	first, err := caller.Receive()
	if err != nil {
		return err
	}
	start := first.GetStart()
	if len(start.GetBlockKey()) != len(blocks.Key{}) {
		return backend.BadRequest("the first message must have a block key")
	}

	ctx, meter := backupsource.WithMeter(ctx)
	sink, err := newOfferSink(captureBlocks{caller}, start.GetAllowFrames(), meter)
	if err != nil {
		return err
	}

	w := blocks.NewWriter((*blocks.Key)(start.GetBlockKey()), sink)
	c := &captureCaller{stream: caller, sink: sink}
	err = s.Local.Capture(ctx, start, w, c)
	c.close()
	if errors.Is(err, backupsource.ErrBusy) {
		return err
	}
	return backupError(err)
}

// captureBlocks carries the messages of ArchiveVolumeBlocks in a stream of CaptureProject.
type captureBlocks struct {
	stream stream[captureResponse, captureRequest]
}

func (c captureBlocks) Send(m *blocksResponse) error {
	return c.stream.Send(&captureResponse{Blocks: m})
}

func (c captureBlocks) Receive() (*blocksRequest, error) {
	m, err := c.stream.Receive()
	return m.GetBlocks(), err
}

// A captureCaller is a backup.Caller. Each of its messages follows all blocks so far.
type captureCaller struct {
	stream stream[captureResponse, captureRequest]
	sink   *offerSink

	mu     sync.Mutex // held while sending, because a failed capture can leave an Await behind
	closed bool
}

// close waits until nothing is being sent, and lets later calls fail.
func (c *captureCaller) close() {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.closed = true
	_ = c.sink.offering.Wait() // only a capture that has failed leaves an offer
}

func (c *captureCaller) Await(step skeinv1.CaptureStep) error {
	if err := c.send(&captureResponse{Step: step}); err != nil {
		return err
	}
	_, err := c.stream.Receive()
	return err
}

func (c *captureCaller) Stored(pause time.Duration) error {
	return c.send(&captureResponse{Step: skeinv1.CaptureStep_CAPTURE_STEP_STORED, PauseMs: pause.Milliseconds()})
}

func (c *captureCaller) EndArchive(saved *skeinv1.SavedVolume, path *skeinv1.SavedHostPath) error {
	if err := c.sink.flush(); err != nil {
		return err
	}
	saved.Sha256 = c.sink.out.Sum()
	return c.stream.Send(&captureResponse{Blocks: &blocksResponse{Saved: saved}, Path: path})
}

func (c *captureCaller) send(m *captureResponse) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.closed {
		return context.Canceled
	}
	if err := c.sink.flush(); err != nil {
		return err
	}
	return c.stream.Send(m)
}
