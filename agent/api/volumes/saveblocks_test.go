package volumes

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A wire is one end of a stream that breaks when closed is closed.
type wire[Out, In any] struct {
	out    chan<- *Out
	in     <-chan *In
	closed chan struct{}
	sent   int
}

func (w *wire[Out, In]) Send(m *Out) error {
	clone := proto.Clone(any(m).(proto.Message))
	w.sent += proto.Size(clone)
	select {
	case w.out <- any(clone).(*Out):
		return nil
	case <-w.closed:
		return io.EOF
	}
}

func (w *wire[Out, In]) Receive() (*In, error) {
	select {
	case m := <-w.in:
		return m, nil
	case <-w.closed:
		return nil, io.EOF
	}
}

type memorySink struct {
	stored map[blocks.ID][]byte
	file   []byte
	err    error

	compress bool // whether the node sends frames
	frames   int
}

func (s *memorySink) PutFrame(f blocks.Frame) error {
	s.frames++
	data, err := zstd.DecodeTo(nil, f.Compressed)
	if err != nil {
		return err
	}
	for ref := range blocks.Refs(f.Refs) {
		s.stored[ref.ID] = data[:ref.Size]
		data = data[ref.Size:]
	}
	return s.err
}

func (s *memorySink) receiver() *blockReceiver {
	return &blockReceiver{
		sink: s, gate: newGate(), allowFrames: s.compress, meter: &backupsource.Meter{}, sum: sha256.New(), estimate: func() int64 { return 1000 },
	}
}

func (s *memorySink) Has(id blocks.ID) bool { return s.stored[id] != nil }

func (s *memorySink) Put(id blocks.ID, data []byte) error {
	s.stored[id] = bytes.Clone(data)
	return s.err
}

func (s *memorySink) Append(id blocks.ID, _ int) error {
	s.file = append(s.file, s.stored[id]...)
	return nil
}

// transfer sends file from a node to a voter. Either breaks the stream when it returns.
func transfer(file []byte, nodeFails error, to *memorySink) (sent int, nodeErr, voterErr error) {
	return transferWith(to, func(w blocks.Writer) error { return errors.Join(blocks.Write(w, file), nodeFails) })
}

// transferWith is like transfer, but the node calls write.
func transferWith(to *memorySink, write func(blocks.Writer) error) (sent int, nodeErr, voterErr error) {
	requests := make(chan *blocksRequest)
	responses := make(chan *blocksResponse)
	closed := make(chan struct{})
	node := &wire[blocksResponse, blocksRequest]{out: responses, in: requests, closed: closed}
	done := make(chan struct{})
	go func() {
		nodeErr = sendBlocks(node, to.compress, &backupsource.Meter{}, func(sink blocks.Sink) (*skeinv1.SavedVolume, error) {
			return &skeinv1.SavedVolume{}, write(blocks.NewWriter(&blocks.Key{}, sink))
		})
		done <- struct{}{}
	}()
	go func() {
		to.file = nil
		voter := &wire[blocksRequest, blocksResponse]{out: requests, in: responses, closed: closed}
		voterErr = to.receiver().receiveAll(voter, nil, func(err error) error { return err })
		done <- struct{}{}
	}()
	<-done
	close(closed)
	<-done
	return node.sent, nodeErr, voterErr
}

func TestOnlyMissingBlocksTravel(t *testing.T) {
	t.Parallel()
	t.Run("plain", func(t *testing.T) { testOnlyMissingBlocksTravel(t, false) })
	t.Run("frames", func(t *testing.T) { testOnlyMissingBlocksTravel(t, true) })
}

func testOnlyMissingBlocksTravel(t *testing.T, compress bool) {
	half := make([]byte, 3<<20)
	rand.Read(half)
	file := slices.Concat(half, half)
	store := &memorySink{stored: map[blocks.ID][]byte{}, compress: compress}
	for _, missing := range []int{len(half), 128 << 10} {
		sent, nodeErr, voterErr := transfer(file, nil, store)
		if err := errors.Join(nodeErr, voterErr); err != nil || !bytes.Equal(store.file, file) || sent > missing+4<<10 {
			t.Errorf("sent %d bytes for %d missing ones; error %v; file intact: %v", sent, missing, err, bytes.Equal(store.file, file))
		}
		file[5<<20]++
	}
	if compress != (store.frames > 0) {
		t.Errorf("received %d frames", store.frames)
	}
}

func TestBlockTransferEndsWhenEitherSideDisappears(t *testing.T) {
	t.Parallel()
	file := make([]byte, 2*offerSize)
	failure := errors.New("failure")
	rand.Read(file)
	if _, nodeErr, voterErr := transfer(file, nil, &memorySink{stored: map[blocks.ID][]byte{}, err: failure}); nodeErr == nil || !errors.Is(voterErr, failure) {
		t.Errorf("after the voter failed: node %v, voter %v", nodeErr, voterErr)
	}
	if _, _, voterErr := transfer(file, failure, &memorySink{stored: map[blocks.ID][]byte{}}); !errors.Is(voterErr, io.ErrUnexpectedEOF) {
		t.Errorf("after the node failed: voter %v", voterErr)
	}
}

func TestNodeAsksWhichBlocksAreStored(t *testing.T) {
	t.Parallel()
	store := &memorySink{stored: map[blocks.ID][]byte{}}
	ids := make([]blocks.ID, 2*archiveChunk/blocks.RefSize+1)
	want := make([]bool, len(ids))
	for i := range ids {
		rand.Read(ids[i][:])
		if i%3 == 0 {
			want[i] = true
			store.stored[ids[i]] = []byte("stored")
		}
	}

	var got []bool
	_, nodeErr, voterErr := transferWith(store, func(w blocks.Writer) (err error) {
		got, err = w.Has(ids)
		return errors.Join(err, blocks.Write(w, []byte("data")))
	})
	if err := errors.Join(nodeErr, voterErr); err != nil || !slices.Equal(got, want) || string(store.file) != "data" {
		t.Errorf("got the error %v and the file %q; the answers are right: %v", err, store.file, slices.Equal(got, want))
	}
}

func writeOneBlock(sink blocks.Sink) (*skeinv1.SavedVolume, error) {
	return &skeinv1.SavedVolume{}, blocks.Write(blocks.NewWriter(&blocks.Key{}, sink), []byte("data"))
}

func TestUnrequestedFramesAreRefused(t *testing.T) {
	t.Parallel()
	store := &memorySink{stored: map[blocks.ID][]byte{}}
	err := sendBlocks(&localStream{receiver: store.receiver()}, true, &backupsource.Meter{}, writeOneBlock)
	if err == nil || len(store.stored) > 0 {
		t.Errorf("got the error %v and %d blocks", err, len(store.stored))
	}
}

func TestProgressTravelsWithBlocks(t *testing.T) {
	t.Parallel()
	for nodeTotal, want := range map[int64]int64{50: 50, 0: 1000} {
		r := (&memorySink{stored: map[blocks.ID][]byte{}}).receiver()
		var node backupsource.Meter
		node.Set(4, nodeTotal)

		err := sendBlocks(&localStream{receiver: r}, false, &node, writeOneBlock)
		if read, total := r.meter.Counts(); err != nil || read != 4 || total != want {
			t.Errorf("got %d of %d and the error %v, want 4 of %d", read, total, err, want)
		}
	}
}
