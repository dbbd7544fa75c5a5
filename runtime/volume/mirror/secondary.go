package mirror

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/mirrorstate"
)

// A secondary is the role of a mirror during one epoch.
type secondary struct {
	copy   *Copy
	image  *image
	record mirrorstate.Record // the first of the epoch
	self   string             // image ID
	ctx    context.Context
	cancel context.CancelFunc
	conns  sync.WaitGroup

	mu      sync.Mutex
	abandon context.CancelFunc // ends the newest data connection
	turn    lock               // held by the data connection that may change the image
}

func newSecondary(ctx context.Context, c *Copy, img *image, record mirrorstate.Record, self string) *secondary {
	s := &secondary{copy: c, image: img, record: record, self: self, turn: newLock()}
	s.ctx, s.cancel = context.WithCancel(ctx)
	return s
}

func (s *secondary) continuesIn(r mirrorstate.Record, self string) bool {
	return self == s.self && r.Generation == s.record.Generation && r.Epoch == s.record.Epoch
}

// grantLeases answers the primary's lease requests.
func (s *secondary) grantLeases(conn net.Conn) error {
	if err := writeMessage(conn, opWelcome, welcome{}); err != nil {
		return err
	}
	for r := (frameReader{src: conn}); ; {
		_ = conn.SetReadDeadline(time.Now().Add(stallTimeout)) // if this fails, so does the read
		f, err := r.next()
		if err != nil {
			return err
		}
		if f.op != opPing {
			return fmt.Errorf("%w: a frame of type %d on a lease connection", errProtocol, f.op)
		}
		s.copy.mu.Lock()
		s.copy.grants.add(s.record, s.copy.cfg.Now())
		s.copy.mu.Unlock()
		if err := writeFrame(conn, frame{op: opPong}); err != nil {
			return err
		}
	}
}

// progressInterval is the number of bytes after which a mirror reports that it is making progress.
const progressInterval = 256 << 10

// receive applies the primary's stream, strictly in order.
func (s *secondary) receive(conn net.Conn, h Hello) error {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	s.mu.Lock()
	if s.abandon != nil {
		s.abandon()
	}
	s.abandon = cancel
	s.mu.Unlock()
	select {
	case s.turn <- struct{}{}:
		defer s.turn.Unlock()
	case <-ctx.Done(): // connections must not pile up behind a disk that hangs
		return ctx.Err()
	}
	if err := s.welcome(conn, h); err != nil {
		return err
	}
	in := receiver{secondary: s, size: h.Size}
	for r := (frameReader{src: bufio.NewReaderSize(conn, 32<<10)}); ctx.Err() == nil; {
		f, err := r.next()
		if err != nil {
			return err
		}
		reply, err := in.handle(f)
		if err == nil && reply.op != 0 {
			err = writeFrame(conn, reply)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *secondary) welcome(conn net.Conn, h Hello) error {
	img := s.image
	if meta := img.meta.Load(); !meta.Blank && h.Checkpoint > meta.Checkpoint+1 {
		s.copy.log.Warn("this node's copy is older than its records claim; comparing all data")
		if err := img.reset(s.self); err != nil {
			return err
		}
	}
	img.writing.Lock()
	meta := img.meta.Load()
	dirty := img.dirty.union(nil)
	img.writing.Unlock()
	return writeMessage(conn, opWelcome, welcome{
		Blank: meta.Blank, Checkpoint: meta.Checkpoint, SinceScrub: time.Since(meta.Scrubbed), Dirty: dirty, Allocated: img.allocated(),
	})
}

// A receiver is the state of one data connection.
type receiver struct {
	*secondary
	size       int64 // of the primary's device
	synced     bool
	unreported int // bytes since the last reply
}

// handle applies a frame and returns the reply, if there is one.
func (r *receiver) handle(f frame) (reply frame, err error) {
	switch f.op {
	case opWrite, opZero:
		r.unreported += len(f.data)
		if r.unreported >= progressInterval {
			r.unreported = 0
			reply.op = opProgress
		}
		return reply, r.write(f)
	case opFlush:
		r.unreported = 0
		return frame{op: opFlushed, a: f.a}, r.image.sync()
	case opPing:
		return frame{op: opPong}, nil
	case opSum:
		if f.a >= uint64(regions(r.size)) {
			return reply, fmt.Errorf("%w: region %d is outside the volume", errProtocol, f.a)
		}
		sums, _ := r.image.sums(int(f.a), r.size) // the primary rewrites unreadable blocks
		data, err := binary.Append(nil, binary.BigEndian, sums)
		return frame{op: opSums, data: data}, err
	case opSettle:
		return reply, r.settle(f)
	}
	return reply, fmt.Errorf("%w: a frame of type %d", errProtocol, f.op)
}

func (r *receiver) write(f frame) error {
	c, err := f.change(r.size)
	if err != nil {
		return err
	}
	if !r.synced && !r.image.meta.Load().Partial {
		if err := r.image.saveMeta(func(next *Meta) { next.Partial = true }); err != nil {
			return err
		}
		r.copy.cfg.Changed()
	}
	r.image.writing.Lock()
	defer r.image.writing.Unlock()
	return r.image.write(c)
}

func (r *receiver) settle(f frame) error {
	if len(f.data) != len(newBitmap(r.size)) || f.b > stageScrubbed {
		return fmt.Errorf("%w: a bitmap of %d bytes in stage %d", errProtocol, len(f.data), f.b)
	}
	if err := r.image.sync(); err != nil {
		return err
	}
	keep := bitmap(f.data)
	if size := r.image.size(); size > r.size { // this copy has grown before the primary
		for region := int(r.size / regionSize); region < min(8*len(keep), regions(size)); region++ {
			keep.set(region)
		}
	}
	r.image.writing.Lock()
	err := r.image.settle(keep)
	r.image.writing.Unlock()
	if err != nil || f.b == stageResyncing {
		return err
	}
	r.synced = true
	if meta := r.image.meta.Load(); !meta.Blank && !meta.Partial && meta.Checkpoint == f.a && f.b != stageScrubbed {
		return nil
	}
	defer r.copy.cfg.Changed()
	return r.image.saveMeta(func(next *Meta) {
		if next.Blank || f.b == stageScrubbed {
			next.Scrubbed = time.Now()
		}
		next.Blank = false
		next.Partial = false
		next.Checkpoint = f.a
	})
}
