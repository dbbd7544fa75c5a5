package mirror

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"
)

// maxQueued is the number of bytes from which writes wait for a mirror's connection.
const maxQueued = 1 << 20

// A stream is the primary's end of a data connection. Its fields are guarded by the primary's
// mutex, except where noted.
type stream struct {
	peer    *peer
	conn    net.Conn
	size    int64
	ctx     context.Context
	cancel  context.CancelCauseFunc
	replies chan frame // answers to opSum and opPing, of which at most one is outstanding

	queue  []byte // frames that have not been sent
	queued *sync.Cond
	// synced is true once the frames so far make the mirror equal to the primary.
	synced    bool
	requested uint64        // sequence number of the latest opFlush
	pending   int           // requests without a reply
	heard     time.Duration // when the mirror last made progress on them

	// touched has the blocks that were written while the region was being compared. Both fields
	// are guarded by image.writing.
	region  int
	touched [blocksPerRegion]bool
}

func (m *peer) newStream(ctx context.Context, cancel context.CancelCauseFunc, conn net.Conn, size int64) *stream {
	s := &stream{peer: m, conn: conn, size: size, ctx: ctx, cancel: cancel, replies: make(chan frame, 1), queued: sync.NewCond(&m.mu)}
	context.AfterFunc(ctx, func() { s.fail(nil) })
	return s
}

// close ends the stream. The caller holds the mutex.
func (s *stream) close(cause error) {
	s.cancel(cause)
	if m := s.peer; m.stream == s {
		now := m.copy.cfg.Now()
		if errors.Is(cause, errStalled) {
			m.behindSince = now - stallTimeout // flushes have waited long enough
		} else if m.flushed > 0 {
			m.behindSince = now
		}
		m.stream = nil
		m.status.Remaining = 0
		m.status.Total = 0
		m.wake.Notify()
	}
	s.queue = nil
	s.queued.Signal()
	s.peer.progress.Broadcast()
}

func (s *stream) fail(cause error) {
	s.peer.mu.Lock()
	defer s.peer.mu.Unlock()
	s.close(cause)
}

// enqueue adds a frame to the stream. The caller holds the mutex.
func (s *stream) enqueue(f frame) {
	if s.ctx.Err() != nil {
		return
	}
	if f.op == opFlush || f.op == opSum || f.op == opPing {
		s.pending++
		if s.pending == 1 {
			s.heard = s.peer.copy.cfg.Now()
		}
	}
	s.queue = f.append(s.queue)
	s.queued.Signal()
}

// send is like enqueue, but first waits for room. The caller also holds image.writing.
func (s *stream) send(f frame) {
	for len(s.queue) >= maxQueued {
		s.peer.progress.Wait()
	}
	s.enqueue(f)
}

// requestFlush asks the mirror to flush all completed writes. The caller holds the mutex.
func (s *stream) requestFlush() {
	if written := s.peer.written; s.synced && s.requested < written {
		s.requested = written
		s.enqueue(frame{op: opFlush, a: written})
	}
}

// probe makes the stream fail if the mirror has lost its end or its image. The caller holds the mutex.
func (s *stream) probe() { s.enqueue(frame{op: opFlush, a: s.requested}) }

// transmit sends the queued frames until the stream ends.
func (s *stream) transmit() error {
	var batch []byte
	for m := s.peer; ; {
		m.mu.Lock()
		if len(s.queue) == 0 && cap(batch) > chunkSize && s.pending > 0 {
			// A burst has ended.
			batch = nil
			s.queue = nil
		}
		for len(s.queue) == 0 && s.ctx.Err() == nil {
			s.queued.Wait()
		}

		batch, s.queue = s.queue, batch[:0]
		if len(batch) >= maxQueued {
			m.progress.Broadcast()
		}
		m.mu.Unlock()
		if s.ctx.Err() != nil {
			return nil
		}
		for chunk := range slices.Chunk(batch, chunkSize) {
			_ = s.conn.SetWriteDeadline(time.Now().Add(stallTimeout)) // if this fails, so does the write
			if _, err := s.conn.Write(chunk); isTimeout(err) {
				return errStalled
			} else if err != nil {
				return err
			}
		}
	}
}

func isTimeout(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout()
}

// readReplies reads the mirror's frames until the stream ends.
func (s *stream) readReplies() error {
	for r := (frameReader{src: bufio.NewReader(s.conn)}); ; {
		f, err := r.next()
		if err == nil {
			err = s.handle(f)
		}
		if err != nil {
			return err
		}
	}
}

func (s *stream) handle(f frame) error {
	m := s.peer
	m.mu.Lock()
	defer m.mu.Unlock()
	s.heard = m.copy.cfg.Now()
	switch {
	case m.stream != s && s.ctx.Err() != nil: // flushed may already describe the next stream
		return context.Cause(s.ctx)
	case f.op == opProgress:
		return nil
	case s.pending == 0:
	case f.op == opFlushed && f.a <= s.requested:
		s.pending--
		m.flushed = max(m.flushed, f.a)
		m.progress.Broadcast()
		if !m.inSync {
			m.wake.Notify()
		}
		return nil
	case (f.op == opSums || f.op == opPong) && len(s.replies) == 0:
		s.pending--
		f.data = bytes.Clone(f.data)
		s.replies <- f
		return nil
	}
	return fmt.Errorf("%w: an unexpected frame of type %d", errProtocol, f.op)
}

// reply waits for the answer to the outstanding opSum or opPing.
func (s *stream) reply() (frame, error) {
	select {
	case f := <-s.replies:
		return f, nil
	case <-s.ctx.Done():
		return frame{}, context.Cause(s.ctx)
	}
}
