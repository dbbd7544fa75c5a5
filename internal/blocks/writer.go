package blocks

import "slices"

// A Writer builds one file from blocks. Unlike a Sink, it computes their IDs.
type Writer interface {
	// Put stores a block if it is missing. It does not retain data.
	Put(data []byte) (ID, error)
	// Append is like Sink.Append. size is the length of the data that was passed to Put.
	Append(id ID, size int) error
}

// NewWriter returns a Writer that passes its blocks to sink.
func NewWriter(key *Key, sink Sink) Writer { return &writer{key, sink} }

type writer struct {
	key  *Key
	sink Sink
}

func (w *writer) Put(data []byte) (ID, error) {
	id := w.key.Sum(data)
	if w.sink.Has(id) {
		return id, nil
	}
	return id, w.sink.Put(id, data)
}

func (w *writer) Append(id ID, size int) error { return w.sink.Append(id, size) }

// Write stores data and appends it to the file. The data shares no block with its neighbors.
func Write(w Writer, data []byte) error {
	for block := range slices.Chunk(data, MaxSize/8) {
		id, err := w.Put(block)
		if err != nil {
			return err
		}
		if err := w.Append(id, len(block)); err != nil {
			return err
		}
	}
	return nil
}
