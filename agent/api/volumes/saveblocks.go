package volumes

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// offerSize is the amount of data for which a node asks at once which blocks are missing.
const offerSize = 4 << 20

// WriteBlocks passes the uncompressed archive of a claim's consistency group to sink. The volumes'
// node makes no copy of them, and sends only the blocks that sink lacks. WriteBlocks does not use
// sink after it has returned. The caller must have authorized the request.
func (s *Server) WriteBlocks(ctx context.Context, namespace, claim string, key *blocks.Key, sink blocks.Sink) (*skeinv1.SavedVolume, error) {
	src, volume, err := s.sourceVolume(namespace, claim)
	if err != nil {
		return nil, err
	}
	node := storage.VolumeNode(volume)
	if err := s.checkNodeAvailable(node, claim); err != nil {
		return nil, err
	}
	req := &skeinv1.ArchiveVolumeRequest{Source: src}
	if req.Others, _, err = s.otherSources(volume); err != nil {
		return nil, err
	}
	var saved *skeinv1.SavedVolume
	err = s.whileDiskHealthy(ctx, volume, copyTolerates, func(ctx context.Context, g *gate) (err error) {
		if node == s.Cfg.Name {
			saved, err = s.localBlocks(ctx, req, key, gatedSink{g, sink})
		} else {
			saved, err = s.remoteBlocks(ctx, node, req, key, gatedSink{g, sink})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return saved, nil
}

func (s *Server) localBlocks(ctx context.Context, req *skeinv1.ArchiveVolumeRequest, key *blocks.Key, sink blocks.Sink) (*skeinv1.SavedVolume, error) {
	sources := append([]*skeinv1.BackupSource{req.GetSource()}, req.GetOthers()...)
	saved, err := s.Cfg.Backups.ArchiveBlocks(ctx, sources, blocks.NewWriter(key, sink))
	return saved, backupError(err)
}

func (s *Server) remoteBlocks(ctx context.Context, node string, req *skeinv1.ArchiveVolumeRequest, key *blocks.Key, sink blocks.Sink) (*skeinv1.SavedVolume, error) {
	remote, err := s.nodeBackups(node).ArchiveVolumeBlocks(ctx)
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	defer func() { _ = remote.Close() }() // the result is already decided
	return receiveBlocks(remote, &skeinv1.ArchiveVolumeBlocksRequest{Volumes: req, BlockKey: key[:]}, sink, func(err error) error {
		if connect.CodeOf(err) == connect.CodeUnimplemented {
			return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "upgrade the node, or omit --incremental",
				"node %s runs an older version, which cannot create incremental backups", node)
		}
		return s.Unreachable(node, err)
	})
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

// receiveBlocks is the caller's side of ArchiveVolumeBlocks. It passes the stream's errors through
// explain.
func receiveBlocks(remote stream[blocksRequest, blocksResponse], req *blocksRequest, sink blocks.Sink, explain func(error) error) (*skeinv1.SavedVolume, error) {
	for sum := sha256.New(); ; {
		if req != nil {
			if err := remote.Send(req); err != nil && !errors.Is(err, io.EOF) { // Receive reports the cause of an EOF
				return nil, explain(err)
			}
		}
		m, err := remote.Receive()
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return nil, explain(err)
		}
		if saved := m.GetSaved(); saved != nil {
			if !bytes.Equal(saved.GetSha256(), sum.Sum(nil)) {
				return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "try again", "the data was truncated or corrupted in transit")
			}
			return saved, nil
		}
		sum.Write(m.GetAppend())
		if err := (blocks.Batch{Put: m.GetPut(), Data: m.GetData(), Append: m.GetAppend()}).Deliver(sink); err != nil {
			return nil, err
		}
		if req, err = answerOffer(m.GetOffer(), sink); err != nil {
			return nil, err
		}
	}
}

// answerOffer returns nil if the offer is empty.
func answerOffer(offer []byte, sink blocks.Sink) (*blocksRequest, error) {
	refs, err := blocks.ParseRefs(offer)
	if len(refs) == 0 {
		return nil, err
	}
	answer := &blocksRequest{Missing: make([]bool, len(refs))}
	for i, ref := range refs {
		answer.Missing[i] = !sink.Has(ref.ID)
	}
	return answer, nil
}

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
	return sendBlocks(caller, func(sink blocks.Sink) (*skeinv1.SavedVolume, error) {
		return p.localBlocks(ctx, first.GetVolumes(), (*blocks.Key)(first.GetBlockKey()), sink)
	})
}

// sendBlocks is the callee's side of ArchiveVolumeBlocks, after the first request.
func sendBlocks(caller stream[blocksResponse, blocksRequest], write func(blocks.Sink) (*skeinv1.SavedVolume, error)) error {
	sink := &offerSink{caller: caller, needed: map[blocks.ID]bool{}}
	sink.Batcher = blocks.NewBatcher(offerSize, sink.offer)
	sink.out = blocks.NewBatcher(archiveChunk, func(b blocks.Batch) error {
		return caller.Send(&blocksResponse{Put: b.Put, Data: b.Data, Append: b.Append})
	})
	saved, err := write(sink)
	if err != nil {
		return err
	}
	if err := sink.Flush(); err != nil {
		return err
	}
	saved.Sha256 = sink.out.Sum()
	return caller.Send(&blocksResponse{Saved: saved})
}

// An offerSink collects blocks, asks the caller which of them it lacks, and sends those. The node
// therefore needs no list of the caller's blocks.
type offerSink struct {
	*blocks.Batcher
	caller stream[blocksResponse, blocksRequest]
	out    *blocks.Batcher
	needed map[blocks.ID]bool // of the current offer
}

func (*offerSink) Has(blocks.ID) bool { return false }

// Ask implements blocks.RemoteSink. It makes offers that no data follows, which every release accepts.
func (o *offerSink) Ask(ids []blocks.ID) ([]bool, error) {
	var stored []bool
	for part := range slices.Chunk(ids, archiveChunk/blocks.RefSize) {
		var refs []byte
		for _, id := range part {
			refs = blocks.Ref{ID: id, Size: 1}.AppendTo(refs) // the caller ignores the size
		}

		answer, err := o.findMissing(refs)
		if err != nil {
			return nil, err
		}
		for _, missing := range answer {
			stored = append(stored, !missing)
		}
	}
	return stored, nil
}

// findMissing offers a list of blocks, and reports for each whether the caller lacks it.
func (o *offerSink) findMissing(refs []byte) ([]bool, error) {
	if err := o.caller.Send(&blocksResponse{Offer: refs}); err != nil {
		return nil, err
	}
	answer, err := o.caller.Receive()
	if err != nil {
		return nil, err
	}
	if len(answer.GetMissing())*blocks.RefSize != len(refs) {
		return nil, backend.BadRequest("the answer does not match the offer")
	}
	return answer.GetMissing(), nil
}

func (o *offerSink) offer(b blocks.Batch) error {
	if len(b.Put) > 0 {
		answer, err := o.findMissing(b.Put)
		if err != nil {
			return err
		}
		clear(o.needed)
		for i, missing := range answer {
			o.needed[blocks.ID(b.Put[i*blocks.RefSize:])] = missing
		}
	}
	if err := b.Deliver(neededSink{o.out, o.needed}); err != nil {
		return err
	}
	return o.out.Flush() // the next answer must take these blocks into account
}

// A neededSink passes on each needed block once, and drops the others.
type neededSink struct {
	*blocks.Batcher
	needed map[blocks.ID]bool
}

func (n neededSink) Has(id blocks.ID) bool { return !n.needed[id] }

func (n neededSink) Put(id blocks.ID, data []byte) error {
	if n.Has(id) {
		return nil
	}
	delete(n.needed, id)
	return n.Batcher.Put(id, data)
}

// A gatedSink is a Sink that fails once its gate is closed.
type gatedSink struct {
	gate *gate
	sink blocks.Sink
}

func (g gatedSink) Has(id blocks.ID) (has bool) {
	_ = g.gate.pass(func() error { has = g.sink.Has(id); return nil }) // the Put that follows reports the error
	return has
}

func (g gatedSink) Put(id blocks.ID, data []byte) error {
	return g.gate.pass(func() error { return g.sink.Put(id, data) })
}

func (g gatedSink) Append(id blocks.ID, size int) error {
	return g.gate.pass(func() error { return g.sink.Append(id, size) })
}
