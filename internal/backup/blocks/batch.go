package blocks

import (
	"crypto/sha256"
	"errors"
	"hash"

	"github.com/klauspost/compress/zstd"
)

// A Batch encodes calls to a Sink. All of its blocks are stored before any is appended.
type Batch struct {
	Put    []byte // concatenated Refs
	Data   []byte // the contents of those blocks
	Frames []byte // more blocks, as encoded Frames
	Append []byte // concatenated Refs
}

// Size returns the size of the batch in bytes.
func (b Batch) Size() int { return len(b.Put) + len(b.Data) + len(b.Frames) + len(b.Append) }

// Emptied returns an empty batch that reuses the memory of b.
func (b Batch) Emptied() Batch {
	return Batch{Put: b.Put[:0], Data: b.Data[:0], Frames: b.Frames[:0], Append: b.Append[:0]}
}

// Deliver passes the batch to sink.
func (b Batch) Deliver(sink Sink) error {
	if err := errors.Join(CheckRefs(b.Put), CheckRefs(b.Append)); err != nil {
		return err
	}
	if err := deliverFrames(b.Frames, sink); err != nil {
		return err
	}

	data := b.Data
	for ref := range Refs(b.Put) {
		if ref.Size > len(data) {
			return errors.New("truncated block")
		}
		if err := sink.Put(ref.ID, data[:ref.Size]); err != nil {
			return err
		}
		data = data[ref.Size:]
	}
	for ref := range Refs(b.Append) {
		if err := sink.Append(ref.ID, ref.Size); err != nil {
			return err
		}
	}
	return nil
}

// A Batcher collects the Put and Append calls of a Sink into batches.
type Batcher struct {
	size  int
	send  func(Batch) error
	batch Batch
	sum   hash.Hash

	encoder *zstd.Encoder // nil unless Compress was called
	frame   Batch         // the blocks of the open frame
}

// NewBatcher returns a Batcher that sends a batch as soon as it has size bytes. send must not retain
// the batch.
func NewBatcher(size int, send func(Batch) error) *Batcher {
	return &Batcher{size: size, send: send, sum: sha256.New()}
}

// Compress makes the Batcher send its blocks as Frames.
func (b *Batcher) Compress() (err error) {
	b.encoder, err = NewEncoder(nil)
	return err
}

// Put is like Sink.Put.
func (b *Batcher) Put(id ID, data []byte) error {
	if b.encoder != nil {
		return b.putInFrame(id, data)
	}

	b.batch.Put = Ref{ID: id, Size: len(data)}.AppendTo(b.batch.Put)
	b.batch.Data = append(b.batch.Data, data...)
	return b.flushIfFull()
}

func (b *Batcher) putInFrame(id ID, data []byte) error {
	b.frame.Put = Ref{ID: id, Size: len(data)}.AppendTo(b.frame.Put)
	b.frame.Data = append(b.frame.Data, data...)
	if len(b.frame.Data) >= FrameData || len(b.frame.Put) >= maxFrameRefs {
		b.closeFrame()
	}
	return b.flushIfFull()
}

func (b *Batcher) closeFrame() {
	if len(b.frame.Put) > 0 {
		b.batch.Frames = appendFrame(b.batch.Frames, b.encoder, b.frame.Put, b.frame.Data)
		b.frame = b.frame.Emptied()
	}
}

// Forward adds a Frame that was received, with its original checksum.
func (b *Batcher) Forward(f Frame) error {
	b.batch.Frames = append(b.batch.Frames, f.encoded...)
	return b.flushIfFull()
}

// Append is like Sink.Append.
func (b *Batcher) Append(id ID, size int) error {
	b.batch.Append = Ref{ID: id, Size: size}.AppendTo(b.batch.Append)
	return b.flushIfFull()
}

func (b *Batcher) flushIfFull() error {
	if b.batch.Size() < b.size {
		return nil
	}
	return b.Flush()
}

// Flush sends the current batch, unless it is empty.
func (b *Batcher) Flush() error {
	b.closeFrame()
	full := b.batch
	if full.Size() == 0 {
		return nil
	}
	b.sum.Write(full.Append)
	b.batch = full.Emptied()
	return b.send(full)
}

// Sum returns the SHA-256 of the Append lists that were sent.
func (b *Batcher) Sum() []byte { return b.sum.Sum(nil) }
