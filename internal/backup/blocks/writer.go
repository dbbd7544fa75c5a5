package blocks

import "slices"

// A Writer builds one file from blocks. Unlike a Sink, it computes their IDs.
type Writer interface {
	// Put stores a block if it is missing. It does not retain data.
	Put(data []byte) (ID, error)
	// Append is like Sink.Append. size is the length of the data that was passed to Put.
	Append(id ID, size int) error
	// Has reports for each block whether it is stored. It may take a round trip.
	Has(ids []ID) ([]bool, error)
	// Scheme returns a name that two Writers share if they give all data the same IDs. It is not
	// secret, and can be part of a file name.
	Scheme() string
}

// A RemoteSink is a Sink whose Has does not know the blocks of earlier backups.
type RemoteSink interface {
	Sink
	// Ask reports for each block whether it is stored.
	Ask(ids []ID) ([]bool, error)
}

// NewWriter returns a Writer that passes its blocks to sink.
func NewWriter(key *Key, sink Sink) Writer { return &writer{key.NewHasher(), sink} }

type writer struct {
	hasher *Hasher
	sink   Sink
}

func (w *writer) Put(data []byte) (ID, error) {
	id := w.hasher.Sum(data)
	if w.sink.Has(id) {
		return id, nil
	}
	return id, w.sink.Put(id, data)
}

func (w *writer) Append(id ID, size int) error { return w.sink.Append(id, size) }

func (w *writer) Has(ids []ID) ([]bool, error) {
	if remote, ok := w.sink.(RemoteSink); ok {
		return remote.Ask(ids)
	}

	stored := make([]bool, len(ids))
	for i, id := range ids {
		stored[i] = w.sink.Has(id)
	}
	return stored, nil
}

func (w *writer) Scheme() string { return w.hasher.Sum(nil).String() } // no block is empty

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
