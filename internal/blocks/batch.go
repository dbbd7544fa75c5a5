package blocks

import (
	"crypto/sha256"
	"errors"
	"hash"
)

// A Batch encodes calls to a Sink. All of its blocks are stored before any is appended.
type Batch struct {
	Put    []byte // concatenated Refs
	Data   []byte // the contents of those blocks
	Append []byte // concatenated Refs
}

// Deliver passes the batch to sink.
func (b Batch) Deliver(sink Sink) error {
	put, errPut := ParseRefs(b.Put)
	appended, errAppend := ParseRefs(b.Append)
	if err := errors.Join(errPut, errAppend); err != nil {
		return err
	}
	data := b.Data
	for _, ref := range put {
		if ref.Size > len(data) {
			return errors.New("truncated block")
		}
		if err := sink.Put(ref.ID, data[:ref.Size]); err != nil {
			return err
		}
		data = data[ref.Size:]
	}
	for _, ref := range appended {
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
}

// NewBatcher returns a Batcher that sends a batch as soon as it has size bytes. send must not retain
// the batch.
func NewBatcher(size int, send func(Batch) error) *Batcher {
	return &Batcher{size: size, send: send, sum: sha256.New()}
}

// Put is like Sink.Put.
func (b *Batcher) Put(id ID, data []byte) error {
	b.batch.Put = Ref{ID: id, Size: len(data)}.AppendTo(b.batch.Put)
	b.batch.Data = append(b.batch.Data, data...)
	return b.flushIfFull()
}

// Append is like Sink.Append.
func (b *Batcher) Append(id ID, size int) error {
	b.batch.Append = Ref{ID: id, Size: size}.AppendTo(b.batch.Append)
	return b.flushIfFull()
}

func (b *Batcher) flushIfFull() error {
	if len(b.batch.Put)+len(b.batch.Data)+len(b.batch.Append) < b.size {
		return nil
	}
	return b.Flush()
}

// Flush sends the current batch, unless it is empty.
func (b *Batcher) Flush() error {
	full := b.batch
	if len(full.Put)+len(full.Append) == 0 {
		return nil
	}
	b.sum.Write(full.Append)
	b.batch = Batch{Put: full.Put[:0], Data: full.Data[:0], Append: full.Append[:0]}
	return b.send(full)
}

// Sum returns the SHA-256 of the Append lists that were sent.
func (b *Batcher) Sum() []byte { return b.sum.Sum(nil) }
