package volumes

import (
	"cmp"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// offerSize is the amount of data for which a node asks at once which blocks are missing.
const offerSize = 2 << 20

// sendBlocks is the callee's side of ArchiveVolumeBlocks, after the first request.
func sendBlocks(
	caller stream[blocksResponse, blocksRequest], compress bool, meter *backupsource.Meter, write func(blocks.Sink) (*skeinv1.SavedVolume, error),
) error {
	sink, err := newOfferSink(caller, compress, meter)
	if err != nil {
		return err
	}

	saved, writeErr := write(sink)
	offerErr := sink.offering.Wait()
	if err := cmp.Or(writeErr, offerErr); err != nil {
		return err
	}
	if err := sink.flush(); err != nil {
		return err
	}

	saved.Sha256 = sink.out.Sum()
	return caller.Send(&blocksResponse{Saved: saved})
}

// An offerSink collects blocks, asks the caller which of them it lacks, and sends those. The node
// therefore needs no list of the caller's blocks. One batch is compressed and sent while the next is
// read and hashed.
type offerSink struct {
	meter   *backupsource.Meter
	filling blocks.Batch

	offering errgroup.Group // has at most one goroutine, which owns the following fields
	offered  blocks.Batch
	caller   stream[blocksResponse, blocksRequest]
	out      *blocks.Batcher
	needed   map[blocks.ID]bool // of the current offer
}

func newOfferSink(caller stream[blocksResponse, blocksRequest], compress bool, meter *backupsource.Meter) (*offerSink, error) {
	sink := &offerSink{caller: caller, meter: meter, needed: map[blocks.ID]bool{}}
	sink.filling.Data = make([]byte, 0, offerSize+blocks.FrameData)
	sink.offered.Data = make([]byte, 0, offerSize+blocks.FrameData)
	sink.out = blocks.NewBatcher(archiveChunk, func(b blocks.Batch) error {
		return sink.send(&blocksResponse{Put: b.Put, Data: b.Data, Frames: b.Frames, Append: b.Append})
	})
	if compress {
		return sink, sink.out.Compress()
	}
	return sink, nil
}

// flush sends everything that the sink has received.
func (o *offerSink) flush() error {
	if err := o.offering.Wait(); err != nil {
		return err
	}

	full := o.filling
	o.filling = full.Emptied()
	return o.offer(full)
}

func (o *offerSink) Put(id blocks.ID, data []byte) error {
	o.filling.Put = blocks.Ref{ID: id, Size: len(data)}.AppendTo(o.filling.Put)
	o.filling.Data = append(o.filling.Data, data...)
	return o.offerIfFull()
}

func (o *offerSink) Append(id blocks.ID, size int) error {
	o.filling.Append = blocks.Ref{ID: id, Size: size}.AppendTo(o.filling.Append)
	return o.offerIfFull()
}

func (o *offerSink) offerIfFull() error {
	lists := len(o.filling.Put) + len(o.filling.Append)
	if len(o.filling.Data) < offerSize && lists < archiveChunk {
		return nil
	}
	if err := o.offering.Wait(); err != nil {
		return err
	}

	o.offered, o.filling = o.filling, o.offered.Emptied()
	o.offering.Go(func() error { return o.offer(o.offered) })
	return nil
}

func (o *offerSink) send(m *blocksResponse) error {
	m.BytesRead, m.BytesTotal = o.meter.Counts()
	return o.caller.Send(m)
}

func (*offerSink) Has(blocks.ID) bool { return false }

// Ask implements blocks.RemoteSink. It makes offers that no data follows, which every release accepts.
func (o *offerSink) Ask(ids []blocks.ID) ([]bool, error) {
	if err := o.offering.Wait(); err != nil {
		return nil, err
	}

	stored := make([]bool, 0, len(ids))
	refs := make([]byte, 0, archiveChunk)
	for part := range slices.Chunk(ids, archiveChunk/blocks.RefSize) {
		refs = refs[:0]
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
	if err := o.send(&blocksResponse{Offer: refs}); err != nil {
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
