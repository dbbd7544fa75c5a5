package backup

import (
	"context"
	"errors"
	"io"
	"strings"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/upload"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A hostCall is the RestorePaths call for one node.
type hostCall struct {
	node    string
	paths   []*hostPath // in the order of the call's indexes
	lacking []string    // mounted paths whose files the backup lacks

	stream    skeinv1connect.HostRestoreServiceRestorePathsClientStream
	responses chan *skeinv1.RestorePathsResponse // closed when the call has ended
	err       error                              // valid once responses is closed
	cancel    context.CancelFunc
}

// open starts the call, and records the state of its paths. The caller must call close, also after an error.
func (h *hostCall) open(ctx context.Context, cluster *client.Cluster, start *skeinv1.RestorePathsStart) (empty []string, err error) {
	ctx, h.cancel = context.WithCancel(ctx)
	h.stream, err = cluster.RestorePaths(ctx)
	if err != nil {
		return nil, err
	}
	h.responses = make(chan *skeinv1.RestorePathsResponse, 1)
	go h.receive()

	start.Node = h.node
	start.Lacking = h.lacking
	for _, p := range h.paths {
		start.Paths = append(start.Paths, p.message())
	}
	res, err := h.request(&skeinv1.RestorePathsRequest{Start: start})
	if err != nil {
		return nil, err
	}
	if len(res.GetStates()) != len(h.paths) {
		return nil, errors.New("the cluster's response does not match the host paths of the backup")
	}

	for i, p := range h.paths {
		p.state = res.GetStates()[i]
	}
	return res.GetEmpty(), nil
}

func (p *hostPath) message() *skeinv1.SavedHostPath {
	m := &skeinv1.SavedHostPath{Path: p.Path, File: p.File, MountPoint: p.MountPoint, Exclude: p.Exclude, Skipped: p.Skipped}
	if l := p.link; l != nil {
		m.Link = &skeinv1.HostLink{Target: l.Target, Rest: l.Rest, Uid: l.UID, Gid: l.GID}
	}
	if p.outer != nil {
		m.Inner = strings.TrimPrefix(p.Path, p.outer.Path+"/")
	}

	for _, use := range p.Uses {
		m.Uses = append(m.Uses, &skeinv1.HostPathUse{Namespace: use.Namespace, Path: use.Path, RealPath: use.RealPath, ReadOnly: use.ReadOnly, Source: use.Source})
	}
	for _, d := range p.Parents {
		m.Parents = append(m.Parents, &skeinv1.HostDirectory{Uid: d.UID, Gid: d.GID, Mode: d.Mode, AccessAcl: d.AccessACL, DefaultAcl: d.DefaultACL})
	}
	return m
}

func (h *hostCall) receive() {
	defer close(h.responses)

	for {
		res, err := h.stream.Receive()
		if errors.Is(err, io.EOF) {
			err = clierr.Failed("run the command again", "node %s has ended the restore", h.node)
		}
		if err != nil {
			h.err = err
			return
		}
		h.responses <- res // close drains the channel
	}
}

func (h *hostCall) request(req *skeinv1.RestorePathsRequest) (*skeinv1.RestorePathsResponse, error) {
	_ = h.stream.Send(req) // receive gets the cause of a failure
	return h.result(<-h.responses)
}

// result returns the call's error for the value of the closed channel.
func (h *hostCall) result(res *skeinv1.RestorePathsResponse) (*skeinv1.RestorePathsResponse, error) {
	if res == nil {
		return nil, h.err
	}
	return res, nil
}

// transfer sends an archive until it ends, or the node has answered. After an error, the call must be closed.
func (h *hostCall) transfer(t *skeinv1.PathTransfer, archive io.Reader) (*skeinv1.RestorePathsResponse, error) {
	end := &skeinv1.RestorePathsRequest{End: true}
	buffer := make([]byte, upload.ChunkSize)

	for req := (&skeinv1.RestorePathsRequest{Transfer: t}); h.stream.Send(req) == nil; {
		select {
		case res := <-h.responses:
			_ = h.stream.Send(end) // the next request gets the cause of a failure
			return h.result(res)
		default:
		}

		n, err := archive.Read(buffer)
		if n == 0 && errors.Is(err, io.EOF) {
			break
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		req = &skeinv1.RestorePathsRequest{Chunk: buffer[:n]}
	}
	return h.request(end)
}

// close waits until the node has deleted its unused copies and released the paths. It may be called again.
func (h *hostCall) close() {
	if h.responses != nil {
		_ = h.stream.CloseSend() // the call ends either way
		for range h.responses {
		}
	}
	if h.cancel != nil {
		h.cancel()
	}
}
