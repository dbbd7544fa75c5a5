package volumes

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"hash"
	"io"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// WriteBlocks passes the uncompressed archive of a claim's consistency group to sink. The volumes'
// node makes no copy of them, and sends only the blocks that sink lacks. WriteBlocks does not use
// sink after it has returned. The caller must have authorized the request.
func (s *Server) WriteBlocks(ctx context.Context, group backupsource.Group, key *blocks.Key, sink blocks.Sink) (*skeinv1.SavedVolume, error) {
	req, volume, err := s.groupRequest(group)
	if err != nil {
		return nil, err
	}
	node := storage.VolumeNode(volume)

	// The receiver trusts the IDs in a frame. With a wrong one, a node could damage the backups of other
	// nodes' volumes, so only voters may send frames.
	_, acceptsFrames := sink.(blocks.FrameSink)
	first := &blocksRequest{Volumes: req, BlockKey: key[:], AllowFrames: acceptsFrames && s.NodeIsVoter(node)}

	var saved *skeinv1.SavedVolume
	err = s.whileDiskHealthy(ctx, volume, copyTolerates, func(ctx context.Context, g *gate) (err error) {
		r := &blockReceiver{sink: sink, gate: g, allowFrames: first.GetAllowFrames(), meter: backupsource.MeterOf(ctx), sum: sha256.New()}
		r.estimate = s.estimateBackup(ctx, volume, req)
		if node == s.Cfg.Name {
			err = s.archiveBlocks(ctx, &localStream{receiver: r}, first)
		} else {
			err = s.remoteBlocks(ctx, node, first, r)
		}
		saved = r.saved
		return err
	})
	if err != nil {
		return nil, err
	}
	return saved, nil
}

// estimateBackup is like estimateSize. It skips a mirrored volume, whose node reports the total.
func (s *Server) estimateBackup(ctx context.Context, volume *corev1.PersistentVolume, req *skeinv1.ArchiveVolumeRequest) func() int64 {
	if storage.OwnershipOf(volume).Mirrored {
		return func() int64 { return 0 }
	}

	ids := []string{req.GetSource().GetVolume()}
	for _, src := range req.GetOthers() {
		ids = append(ids, src.GetVolume())
	}
	return s.estimateSize(ctx, storage.VolumeNode(volume), ids...)
}

// archiveBlocks sends the blocks of local volumes.
func (s *Server) archiveBlocks(ctx context.Context, caller stream[blocksResponse, blocksRequest], first *blocksRequest) error {
	sources := append([]*skeinv1.BackupSource{first.GetVolumes().GetSource()}, first.GetVolumes().GetOthers()...)
	key := (*blocks.Key)(first.GetBlockKey())
	ctx, meter := backupsource.WithMeter(ctx)

	return sendBlocks(caller, first.GetAllowFrames(), meter, func(sink blocks.Sink) (*skeinv1.SavedVolume, error) {
		saved, err := s.Cfg.Backups.ArchiveBlocks(ctx, sources, blocks.NewWriter(key, sink))
		return saved, backupError(err)
	})
}

func (s *Server) remoteBlocks(ctx context.Context, node string, first *blocksRequest, r *blockReceiver) error {
	remote, err := s.nodeBackups(node).ArchiveVolumeBlocks(ctx)
	if err != nil {
		return s.Unreachable(node, err)
	}
	defer func() { _ = remote.Close() }() // the result is already decided
	return r.receiveAll(remote, first, func(err error) error { return s.Unreachable(node, err) })
}

// A stream is one end of ArchiveVolumeBlocks.
type stream[Out, In any] interface {
	Send(*Out) error
	Receive() (*In, error)
}

type (
	blocksRequest  = skeinv1.ArchiveVolumeBlocksRequest
	blocksResponse = skeinv1.ArchiveVolumeBlocksResponse
)

// A progressSink is a Sink that passes on the progress even while it receives no blocks.
type progressSink interface {
	ReportProgress() error
}

// A blockReceiver is the caller's side of ArchiveVolumeBlocks.
type blockReceiver struct {
	sink        blocks.Sink
	gate        *gate // guards sink
	allowFrames bool
	meter       *backupsource.Meter
	estimate    func() int64 // the total, if the node reports none

	sum   hash.Hash            // of the appended Refs
	saved *skeinv1.SavedVolume // set by the last message
}

// receiveAll sends req, and handles the responses. It passes the stream's errors through explain.
func (r *blockReceiver) receiveAll(remote stream[blocksRequest, blocksResponse], req *blocksRequest, explain func(error) error) error {
	for r.saved == nil {
		if req != nil {
			if err := remote.Send(req); err != nil && !errors.Is(err, io.EOF) { // Receive reports the cause of an EOF
				return explain(err)
			}
		}

		m, err := remote.Receive()
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return explain(err)
		}
		if req, err = r.receive(m); err != nil {
			return err
		}
	}
	return nil
}

// receive handles one response, and returns the answer if it is an offer.
func (r *blockReceiver) receive(m *blocksResponse) (answer *blocksRequest, err error) {
	if saved := m.GetSaved(); saved != nil {
		if !bytes.Equal(saved.GetSha256(), r.sum.Sum(nil)) {
			return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "try again", "the data was truncated or corrupted in transit")
		}
		r.saved = saved
		return nil, nil
	}
	if len(m.GetFrames()) > 0 && !r.allowFrames {
		return nil, errors.New("the node has sent compressed blocks that were not requested")
	}

	r.sum.Write(m.GetAppend())
	r.meter.Set(m.GetBytesRead(), cmp.Or(m.GetBytesTotal(), r.estimate()))
	err = r.gate.pass(func() (err error) {
		answer, err = r.deliver(m)
		return err
	})
	return answer, err
}

func (r *blockReceiver) deliver(m *blocksResponse) (*blocksRequest, error) {
	batch := blocks.Batch{Put: m.GetPut(), Data: m.GetData(), Frames: m.GetFrames(), Append: m.GetAppend()}
	if err := batch.Deliver(r.sink); err != nil {
		return nil, err
	}
	if sink, ok := r.sink.(progressSink); ok {
		if err := sink.ReportProgress(); err != nil {
			return nil, err
		}
	}
	return answerOffer(m.GetOffer(), r.sink)
}

// answerOffer returns nil if the offer is empty.
func answerOffer(offer []byte, sink blocks.Sink) (*blocksRequest, error) {
	if err := blocks.CheckRefs(offer); err != nil || len(offer) == 0 {
		return nil, err
	}

	answer := &blocksRequest{Missing: make([]bool, 0, len(offer)/blocks.RefSize)}
	for ref := range blocks.Refs(offer) {
		answer.Missing = append(answer.Missing, !sink.Has(ref.ID))
	}
	return answer, nil
}

// A localStream connects both sides of ArchiveVolumeBlocks within one agent.
type localStream struct {
	receiver *blockReceiver
	answer   *blocksRequest
}

func (l *localStream) Send(m *blocksResponse) (err error) {
	l.answer, err = l.receiver.receive(m)
	return err
}

func (l *localStream) Receive() (*blocksRequest, error) { return l.answer, nil }

// ArchiveVolumeBlocks streams the archive of local volumes as blocks.
func (p *BackupPeerHandler) ArchiveVolumeBlocks(ctx context.Context, caller skeinv1connect.VolumeBackupPeerServiceArchiveVolumeBlocksServerStream) error {
	if err := p.RequireVoter(ctx); err != nil {
		return err
	}
	first, err := caller.Receive()
	if err != nil {
		return err
	}
	if len(first.GetBlockKey()) != len(blocks.Key{}) {
		return backend.BadRequest("the first message must have a block key")
	}
	return p.archiveBlocks(ctx, caller, first)
}
