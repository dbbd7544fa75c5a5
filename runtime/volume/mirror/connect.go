package mirror

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"
)

const (
	minBackoff = 50 * time.Millisecond
	maxBackoff = time.Second

	dialTimeout = leaseDuration
	// leaseHandshakeTimeout limits the handshake of a lease connection. The mirror may wait for a
	// record before it answers, but not for its disk.
	leaseHandshakeTimeout = recordDelay + lostTimeout
)

// keepConnected calls runConnection again whenever it fails, until ctx is done.
func (peer *peer) keepConnected(ctx context.Context, runConnection func(context.Context) error) {
	backoff := minBackoff
	for {
		start := time.Now()
		err := runConnection(ctx)
		if time.Since(start) > stallTimeout {
			backoff = minBackoff
		}
		if ctx.Err() != nil {
			return
		}

		peer.primary.copy.log.Debug("lost a connection to a mirror", "node", peer.node, "err", err)
		if !sleep(ctx, backoff) {
			return
		}
		backoff = min(2*backoff, maxBackoff)
	}
}

// newHello returns the Hello for a data connection to the mirror.
func (peer *peer) newHello() Hello {
	p := peer.primary
	p.mu.Lock()
	defer p.mu.Unlock()

	return Hello{
		Version:    version,
		Volume:     p.copy.cfg.Volume,
		Generation: p.record.Generation,
		Epoch:      p.epoch,
		From:       p.self,
		To:         peer.imageID,
		Size:       p.size,
		Checkpoint: p.image.checkpoint(),
		Reverted:   p.image.lastRevert(),
		Snapshots:  true,
		Stale:      !peer.inSync,
	}
}

// connect opens a connection, which is closed when ctx is done. It ends the primary's role if the
// mirror reports a later epoch.
func (peer *peer) connect(ctx context.Context, hello Hello) (net.Conn, welcome, error) {
	p := peer.primary

	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := p.copy.cfg.Dial(dialCtx, peer.node)
	if err != nil {
		return nil, welcome{}, err
	}

	closeConn := func() { _ = conn.Close() }
	context.AfterFunc(ctx, closeConn)
	if hello.Lease {
		timeout := time.AfterFunc(leaseHandshakeTimeout, closeConn)
		defer timeout.Stop()
	}

	if err := writeMessage(conn, opHello, hello); err != nil {
		return nil, welcome{}, err
	}
	var answer welcome
	if err := readMessage(conn, opWelcome, &answer); err != nil {
		return nil, welcome{}, err
	}

	if answer.Deposed {
		p.cancel(errDeposed)
	}
	if answer.Full {
		p.changeState(func() { peer.behindSince = p.copy.cfg.Now() - stallTimeout })
	}
	if answer.Refusal != "" {
		return nil, welcome{}, errors.New(answer.Refusal)
	}
	return conn, answer, nil
}

// renewLeases requests leases over one connection until it fails.
func (peer *peer) renewLeases(ctx context.Context) error {
	p := peer.primary
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	hello := peer.newHello()
	hello.Lease = true
	conn, _, err := peer.connect(ctx, hello)
	if err != nil {
		return err
	}

	// The mirror may have restarted, which an idle data connection does not reveal.
	p.mu.Lock()
	if peer.stream != nil {
		peer.stream.probe()
	}
	p.mu.Unlock()

	reader := &frameReader{src: conn}
	for {
		if err := peer.renewLease(conn, reader); err != nil {
			return err
		}
		if !sleep(ctx, untilTick(p.copy.cfg.Now(), renewInterval)) {
			return nil
		}
	}
}

// renewLease requests one lease and waits for the grant. The lease counts from the request, so it
// ends before the mirror stops honouring it.
func (peer *peer) renewLease(conn net.Conn, reader *frameReader) error {
	p := peer.primary

	p.mu.Lock()
	requestedAt := p.copy.cfg.Now()
	if !peer.silent {
		peer.silent = true
		peer.silentSince = requestedAt
	}
	p.mu.Unlock()

	if err := writeFrame(conn, p.image.leaseRequest()); err != nil {
		return err
	}

	_ = conn.SetReadDeadline(time.Now().Add(leaseDuration)) // if this fails, so does the read
	f, err := reader.next()
	if err != nil {
		return err
	}
	if f.op != opPong {
		return fmt.Errorf("%w: a frame of type %d on a lease connection", errProtocol, f.op)
	}

	p.mu.Lock()
	peer.silent = false
	peer.leaseUntil = requestedAt + leaseDuration
	peer.noteOffer(f)
	p.mu.Unlock()

	p.wake.Notify()
	return nil
}

// replicate runs one data connection until it fails, and reports why it has failed.
func (peer *peer) replicate(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	err := peer.runStream(ctx, cancel)
	cancel(err)

	// If the stream was closed first, err is only a consequence of that.
	peer.reportProblem(context.Cause(ctx))
	return err
}

// runStream opens a data connection, resyncs the mirror and then keeps it equal. cancel cancels
// ctx. runStream never returns nil.
func (peer *peer) runStream(ctx context.Context, cancel context.CancelCauseFunc) error {
	p := peer.primary

	hello := peer.newHello()
	conn, answer, err := peer.connect(ctx, hello)
	if err != nil {
		return err
	}

	if !answer.Blank && isRolledBack(p.image.checkpoint(), answer.Checkpoint) {
		p.cancel(errRolledBack)
		return errRolledBack
	}

	s := peer.newStream(ctx, cancel, conn, hello.Size)
	p.tasks.Go(s.transmit)
	p.tasks.Go(func() {
		err := s.readReplies()
		s.fail(err)
	})

	err = s.resync(hello, answer)
	if err == nil {
		p.tasks.Go(s.shareSnapshots)
	}
	if err == nil {
		err = s.scrubPeriodically(answer.SinceScrub)
	}
	s.fail(err)
	return err
}

// reportProblem puts the reason why a data connection has ended in the mirror's status. It logs
// only the first of consecutive problems.
func (peer *peer) reportProblem(cause error) {
	p := peer.primary

	p.mu.Lock()
	isFirst := peer.status.Problem == ""
	peer.status.Problem = cause.Error()
	p.mu.Unlock()

	if isFirst && p.ctx.Err() == nil {
		p.copy.log.Warn("cannot replicate to a mirror", "node", peer.node, "err", cause)
		p.copy.cfg.Changed()
	}
}
