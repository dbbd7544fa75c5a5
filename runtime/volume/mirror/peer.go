package mirror

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/skein-dev/skein/internal/mirrorstate"
)

// A peer is the primary's view of a mirror. Its fields are guarded by the primary's mutex.
type peer struct {
	*primary
	image, node string
	stop        context.CancelFunc

	inSync bool // according to the record
	// joining is true from before the mirror is proposed for the set until a record includes it, or
	// until no such proposal can be committed any more.
	joining bool
	joinAt  uint64 // the writes that it must have flushed to be proposed
	// proposed is the record on which the latest proposal that included the mirror was based.
	proposed mirrorstate.Record

	leaseUntil time.Duration
	silent     bool // a lease request is unanswered, since silentSince
	// behindSince is when the mirror last had a stream that completed a flush.
	silentSince, behindSince time.Duration

	stream  *stream // nil while it is not connected
	flushed uint64  // writes that are durable on the mirror
	status  mirrorstate.Mirror
}

func (p *primary) newPeer(member mirrorstate.Member) *peer {
	ctx, stop := context.WithCancel(p.ctx)
	now := p.copy.cfg.Now()
	m := &peer{
		primary: p, image: member.Image, node: member.Node, stop: stop, inSync: member.InSync,
		silent: true, silentSince: now, behindSince: now, status: mirrorstate.Mirror{Node: member.Node},
	}
	p.tasks.Go(func() { m.keepConnected(ctx, m.renewLease) })
	p.tasks.Go(func() { m.keepConnected(ctx, m.replicate) })
	return m
}

// required reports whether the leader might promote the mirror. Flushes wait for such a mirror, and
// the Pods need its lease.
func (m *peer) required() bool { return m.inSync || m.joining }

// inDoubt reports whether a proposal to add the mirror may yet be committed.
func (m *peer) inDoubt() bool { return m.joining && !m.record.After(m.proposed) }

func (m *peer) hasSynced() bool { return m.stream != nil && m.stream.synced }

var (
	errSilent  = errors.New("the node does not respond")
	errStalled = errors.New("the node's disk or network does not make progress")
)

// review applies the timeouts, and reports whether the mirror should be in sync.
func (m *peer) review(now time.Duration) (include bool) {
	lost := m.silent && now-m.silentSince >= lostTimeout
	switch s := m.stream; {
	case s == nil:
	// On a slow link, a resync itself delays lease requests. It continues while no I/O waits for it.
	case lost && (m.required() || s.synced || len(s.queue) >= maxQueued):
		s.close(errSilent)
	case s.pending > 0 && now-s.heard >= stallTimeout:
		s.close(errStalled)
	}
	if m.inSync {
		return !lost && (m.hasSynced() || now-m.behindSince < stallTimeout)
	}
	// A mirror whose disk cannot complete one flush must not delay the others.
	healthy := m.ready && m.hasSynced() && m.flushed > 0 && m.leaseUntil > now+leaseDuration/2
	switch {
	case healthy && !m.joining:
		// Flushes that completed before now did not wait for the mirror.
		m.joining = true
		m.joinAt = m.written
		m.stream.requestFlush()
	case !healthy && m.joining && !m.inDoubt():
		m.joining = false
		m.progress.Broadcast()
	}
	return healthy && m.flushed >= m.joinAt
}

const (
	minBackoff = 50 * time.Millisecond
	maxBackoff = time.Second
)

// keepConnected calls use again whenever it fails.
func (m *peer) keepConnected(ctx context.Context, use func(context.Context) error) {
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		start := time.Now()
		err := use(ctx)
		if time.Since(start) > stallTimeout {
			backoff = minBackoff
		}
		if ctx.Err() != nil {
			return
		}
		m.copy.log.Debug("lost a connection to a mirror", "node", m.node, "err", err)
		if !sleep(ctx, backoff) {
			return
		}
	}
}

// connect opens a connection, which is closed when ctx is done.
func (m *peer) connect(ctx context.Context, lease bool) (_ net.Conn, h Hello, w welcome, _ error) {
	m.mu.Lock()
	h = Hello{
		Version: version, Volume: m.copy.cfg.Volume, Generation: m.record.Generation, Epoch: m.epoch, From: m.self, To: m.image,
		Size: m.size, Checkpoint: m.primary.image.meta.Load().Checkpoint, Lease: lease,
	}
	m.mu.Unlock()
	dialCtx, cancel := context.WithTimeout(ctx, leaseDuration)
	defer cancel()
	conn, err := m.copy.cfg.Dial(dialCtx, m.node)
	if err != nil {
		return nil, h, w, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	if lease {
		defer time.AfterFunc(recordDelay+lostTimeout, func() { _ = conn.Close() }).Stop()
	}
	if err := writeMessage(conn, opHello, h); err != nil {
		return nil, h, w, err
	}
	if err := readMessage(conn, opWelcome, &w); err != nil {
		return nil, h, w, err
	}
	if w.Deposed {
		m.cancel(errDeposed)
	}
	if w.Refusal != "" {
		return nil, h, w, errors.New(w.Refusal)
	}
	return conn, h, w, nil
}

// renewLease requests leases over one connection until it fails.
func (m *peer) renewLease(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, _, _, err := m.connect(ctx, true)
	if err != nil {
		return err
	}
	m.mu.Lock()
	if m.stream != nil {
		m.stream.probe() // the mirror may have restarted, which an idle connection does not reveal
	}
	m.mu.Unlock()
	for r := (frameReader{src: conn}); ; {
		m.mu.Lock()
		sent := m.copy.cfg.Now()
		if !m.silent {
			m.silent = true
			m.silentSince = sent
		}
		m.mu.Unlock()
		if err := writeFrame(conn, frame{op: opPing}); err != nil {
			return err
		}
		_ = conn.SetReadDeadline(time.Now().Add(leaseDuration)) // if this fails, so does the read
		f, err := r.next()
		if err != nil {
			return err
		}
		if f.op != opPong {
			return fmt.Errorf("%w: a frame of type %d on a lease connection", errProtocol, f.op)
		}
		m.mu.Lock()
		m.silent = false
		m.leaseUntil = sent + leaseDuration
		m.mu.Unlock()
		m.wake.Notify()
		if !sleep(ctx, renewInterval) {
			return nil
		}
	}
}

// replicate runs one data connection until it fails.
func (m *peer) replicate(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer func() {
		cancel(err)
		m.mu.Lock()
		changed := m.status.Problem == ""
		m.status.Problem = context.Cause(ctx).Error()
		m.mu.Unlock()
		if changed && m.ctx.Err() == nil {
			m.copy.log.Warn("cannot replicate to a mirror", "node", m.node, "err", context.Cause(ctx))
			m.copy.cfg.Changed()
		}
	}()
	conn, h, w, err := m.connect(ctx, false)
	if err != nil {
		return err
	}
	if !w.Blank && w.Checkpoint > m.primary.image.meta.Load().Checkpoint+1 {
		m.cancel(errRolledBack)
		return errRolledBack
	}
	s := m.newStream(ctx, cancel, conn, h.Size)
	m.tasks.Go(func() { s.fail(s.transmit()) })
	m.tasks.Go(func() { s.fail(s.readReplies()) })
	if err = s.resync(h, w); err == nil {
		err = s.scrubPeriodically(w.SinceScrub)
	}
	s.fail(err)
	return err
}
