package mirror

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
)

const (
	// minBatch is the number of bytes from which writes are sent without waiting for another frame.
	minBatch = 64 << 10
	// maxQueued is the number of bytes from which writes wait for a mirror's connection.
	maxQueued = 1 << 20
)

// A stream is the primary's end of a data connection.
type stream struct {
	primary *primary
	peer    *peer
	conn    net.Conn
	size    int64 // of the device, as in the Hello
	blank   bool  // the mirror was Blank when it connected
	// nextOnMirror is the nextRegion of the latest opSums. Only comparisons use it.
	nextOnMirror uint64

	ctx     context.Context // done when the stream has ended
	cancel  context.CancelCauseFunc
	replies chan frame // answers to opSum, opPing, opKeep and opSuspects; at most one is outstanding

	inventories   chan []byte   // like replies, for opList
	primaryGained notify.Signal // the primary has received a snapshot
	scrubDue      notify.Signal // see Meta.ScrubDue
	fetched       chan []byte   // like replies, for opFetch
	fetching      lock          // held while an opFetch is outstanding

	// These fields are guarded by primary.mu.
	queue     sendQueue
	queued    *sync.Cond    // wakes transmit
	sending   bool          // a segment is being written to conn
	synced    bool          // the frames so far make the mirror equal to the primary
	requested uint64        // sequence number of the latest opFlush
	pending   int           // requests without a reply
	heard     time.Duration // when the mirror last made progress on them
	askedAt   time.Time     // when retryRepairs last used the stream

	// These fields are guarded by the writing lock of the primary's image.
	region  int      // the region that is being compared, or was compared last
	touched blockSet // its blocks that were written since the comparison started
}

func (peer *peer) newStream(
	ctx context.Context, cancel context.CancelCauseFunc, conn net.Conn, size int64,
) *stream {
	s := &stream{
		primary: peer.primary,
		peer:    peer,
		conn:    conn,
		size:    size,
		ctx:     ctx,
		cancel:  cancel,
		replies: make(chan frame, 1),
		queued:  sync.NewCond(&peer.primary.mu),

		inventories:   make(chan []byte, 1),
		primaryGained: notify.New(),
		scrubDue:      notify.New(),
		fetched:       make(chan []byte, 1),
		fetching:      newLock(),
	}
	context.AfterFunc(ctx, func() { s.fail(nil) })
	return s
}

// close ends the stream. Only the first cause is kept. The caller holds primary.mu.
func (s *stream) close(cause error) {
	s.cancel(cause)
	if s.peer.stream == s {
		s.detach(cause)
	}

	s.queue = sendQueue{}
	s.queued.Signal()
	s.primary.progress.Broadcast()
}

// fail is like close, but acquires primary.mu.
func (s *stream) fail(cause error) {
	s.primary.mu.Lock()
	defer s.primary.mu.Unlock()

	s.close(cause)
}

// detach leaves the peer without a stream. The caller holds primary.mu.
func (s *stream) detach(cause error) {
	peer := s.peer

	now := s.primary.copy.cfg.Now()
	if errors.Is(cause, errStalled) {
		peer.behindSince = now - stallTimeout // flushes have waited long enough
	} else if peer.flushed > 0 {
		peer.behindSince = now
	}

	peer.stream = nil
	peer.status.Remaining = 0
	peer.status.Total = 0
	s.primary.wake.Notify()
}

// isFull reports whether writes must wait for the connection. The caller holds primary.mu.
func (s *stream) isFull() bool { return s.queue.size >= maxQueued }

// isStalled reports whether the mirror has made no progress on a request for too long. The caller
// holds primary.mu.
func (s *stream) isStalled(now time.Duration) bool {
	return s.pending > 0 && now-s.heard >= stallTimeout
}

// enqueue adds a frame to the stream, unless that has ended. The caller holds primary.mu.
func (s *stream) enqueue(f frame) {
	s.push(f)

	// A small write waits for the next frame, which is usually its flush.
	if f.op != opWrite || s.queue.size >= minBatch {
		s.wakeSender()
	}
}

// push is like enqueue, but the caller must have the frame sent.
func (s *stream) push(f frame) {
	if s.ctx.Err() != nil {
		return
	}

	if f.op.isRequest() {
		s.pending++
		if s.pending == 1 {
			s.heard = s.primary.copy.cfg.Now()
		}
	}

	s.queue.push(f)
}

// send is like enqueue, but first waits for room, and releases primary.mu meanwhile. The caller
// also holds the image's writing lock, so no other write can overtake this frame.
func (s *stream) send(f frame) {
	for s.isFull() {
		s.primary.progress.Wait()
	}
	s.enqueue(f)
}

// requestFlush asks the mirror to flush all completed writes. It does nothing during the resync,
// when the mirror may lack some of them. The caller holds primary.mu.
func (s *stream) requestFlush() {
	s.pushFlush()
	s.wakeSender()
}

// pushFlush is like requestFlush, but the caller must have the frame sent.
func (s *stream) pushFlush() {
	written := s.primary.written
	if s.synced && s.requested < written {
		s.requested = written
		s.push(flushFrame(written))
	}
}

// probe makes the stream fail if the mirror has lost its end or its image. The caller holds
// primary.mu.
func (s *stream) probe() { s.enqueue(flushFrame(s.requested)) }

// transmit sends the queued frames until the stream ends.
func (s *stream) transmit() {
	s.primary.mu.Lock()
	defer s.primary.mu.Unlock()

	for s.ctx.Err() == nil {
		if s.sending || s.queue.size == 0 {
			s.queued.Wait()
		} else {
			s.sendSegment()
		}
	}
}

// sendNow sends a short queue in the calling goroutine, and leaves any other to transmit. Waking
// another thread takes about as long as the mirror's sync. The caller holds primary.mu, which is
// released meanwhile, and must be able to wait for the mirror.
func (s *stream) sendNow() {
	if !s.sending && s.queue.size > 0 && s.queue.size <= segmentSize {
		s.sendSegment()
	}
	s.wakeSender()
}

// wakeSender makes transmit send the queue. The caller holds primary.mu.
func (s *stream) wakeSender() {
	if s.queue.size > 0 {
		s.queued.Signal()
	}
}

// sendSegment sends the first segment of the queue, and ends the stream if that fails. The caller
// holds primary.mu, which is released meanwhile.
func (s *stream) sendSegment() {
	wasFull := s.isFull()
	seg := s.queue.pop()
	if wasFull && !s.isFull() {
		s.primary.progress.Broadcast()
	}
	s.sending = true

	s.primary.mu.Unlock()
	_ = s.conn.SetWriteDeadline(time.Now().Add(stallTimeout)) // if this fails, so does the write
	_, err := s.conn.Write(seg.bytes())
	seg.release()
	s.primary.mu.Lock()

	s.sending = false
	if isTimeout(err) {
		err = errStalled
	}
	if err != nil {
		s.close(err)
	}
}

func isTimeout(err error) bool {
	netErr, ok := errors.AsType[net.Error](err)
	return ok && netErr.Timeout()
}

// readReplies reads the mirror's frames until the stream ends.
func (s *stream) readReplies() error {
	reader := frameReader{src: bufio.NewReader(s.conn)}
	for {
		f, err := reader.next()
		if err != nil {
			return err
		}

		if err := s.handleReply(f); err != nil {
			return err
		}
	}
}

func (s *stream) handleReply(f frame) error {
	p := s.primary
	peer := s.peer
	p.mu.Lock()
	defer p.mu.Unlock()

	s.heard = p.copy.cfg.Now()

	// peer.flushed may already describe the next stream.
	if peer.stream != s && s.ctx.Err() != nil {
		return context.Cause(s.ctx)
	}
	if !s.expects(f) {
		return fmt.Errorf("%w: an unexpected frame of type %d", errProtocol, f.op)
	}

	switch f.op {
	case opFlushed:
		s.pending--
		peer.flushed = max(peer.flushed, f.sequence())
		p.progress.Broadcast()
		if !peer.inSync { // the mirror may now be able to join
			p.wake.Notify()
		}
	case opSums, opPong, opKept, opSuspected:
		s.pending--
		f.data = bytes.Clone(f.data) // the reader reuses its buffer
		s.replies <- f

	case opListed:
		s.pending--
		s.inventories <- bytes.Clone(f.data)
	case opFetched:
		s.pending--
		s.fetched <- bytes.Clone(f.data)
	}
	return nil
}

// expects reports whether the mirror may send a frame now. The caller holds primary.mu.
func (s *stream) expects(f frame) bool {
	switch f.op {
	case opProgress:
		return true
	case opFlushed:
		return s.pending > 0 && f.sequence() <= s.requested
	case opSums, opPong, opKept, opSuspected:
		return s.pending > 0 && len(s.replies) == 0
	case opListed:
		return s.pending > 0 && len(s.inventories) == 0
	case opFetched:
		return s.pending > 0 && len(s.fetched) == 0
	default:
		return false
	}
}

// awaitReply waits for the answer to the outstanding opSum, opPing, opKeep or opSuspects.
func (s *stream) awaitReply() (frame, error) {
	select {
	case f := <-s.replies:
		return f, nil
	case <-s.ctx.Done():
		return frame{}, context.Cause(s.ctx)
	}
}
