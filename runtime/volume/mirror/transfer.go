package mirror

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

const (
	// inventoryInterval is how often the primary compares its snapshots with those of a mirror.
	inventoryInterval = 30 * time.Second

	minTransferBackoff = time.Second
	maxTransferBackoff = 10 * time.Minute
)

// shareSnapshots gives the primary and the mirror each other's snapshots, until the stream ends.
func (s *stream) shareSnapshots() {
	p := s.primary
	p.await(func() bool { return s.peer.inSync || s.ctx.Err() != nil })

	backoff := minTransferBackoff
	for s.ctx.Err() == nil {
		// The steps would fail, and so lengthen the backoff.
		if p.image.suspendsTransfers() {
			sleep(s.ctx, minTransferBackoff)
			continue
		}

		obstacle, err := s.transferMissing()
		s.reportTransfers(err != nil, cmp.Or(err, obstacle))
		if err != nil {
			sleep(s.ctx, backoff)
			backoff = min(2*backoff, maxTransferBackoff)
			continue
		}

		backoff = minTransferBackoff
		select {
		case <-s.ctx.Done():
		case <-s.primaryGained.C():
		case <-time.After(untilTick(p.copy.cfg.Now(), inventoryInterval)):
		}
	}
}

// transferMissing tries each possible transfer once. obstacle is why a remaining one is impossible.
func (s *stream) transferMissing() (obstacle, err error) {
	p := s.primary
	if !p.transferring.LockContext(s.ctx) {
		return nil, context.Cause(s.ctx)
	}
	defer p.transferring.Unlock()

	var firstErr error
	tried := map[string]bool{}
	for {
		ours, theirs, err := s.exchangeInventories()
		if err != nil {
			return nil, err
		}

		remaining := slices.DeleteFunc(planTransfers(ours, theirs), func(t transfer) bool { return tried[t.Snapshot.ID] })
		if len(remaining) == 0 {
			return nil, firstErr
		}
		i := slices.IndexFunc(remaining, func(t transfer) bool { return t.obstacle == nil })
		if i < 0 {
			return s.transferError(remaining[0], remaining[0].obstacle), firstErr
		}

		t := remaining[i]
		tried[t.Snapshot.ID] = true
		s.reportTransfers(true, firstErr)
		if err := s.runTransfer(t); err != nil {
			firstErr = cmp.Or(firstErr, s.transferError(t, err))
			continue
		}

		p.copy.log.Info("copied a snapshot", "snapshot", t.Snapshot.ID, "to", s.receiverOf(t))
		if t.toPrimary {
			p.offerSnapshots()
		}
	}
}

// receiverOf returns the node that a transfer gives its snapshot to.
func (s *stream) receiverOf(t transfer) string {
	if t.toPrimary {
		return s.primary.copy.cfg.Node
	}
	return s.peer.node
}

func (s *stream) transferError(t transfer, cause error) error {
	return fmt.Errorf("copy a snapshot to %s: %w", s.receiverOf(t), cause)
}

// offerSnapshots has the mirrors compared with the primary at once.
func (p *primary) offerSnapshots() {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, peer := range p.peers {
		if peer.stream != nil {
			peer.transferDue = true
			peer.stream.primaryGained.Notify()
		}
	}
}

// reportTransfers updates the primary's status. problem may be nil.
func (s *stream) reportTransfers(due bool, problem error) {
	p := s.primary
	peer := s.peer

	var text string
	if problem != nil {
		text = problem.Error()
	}

	p.mu.Lock()
	changed := peer.transferDue != due || peer.transferProblem != text
	current := peer.stream == s
	if current {
		peer.transferDue = due
		peer.transferProblem = text
	}
	p.mu.Unlock()

	if !current || !changed {
		return
	}
	if problem != nil {
		p.copy.log.Warn("a copy lacks a snapshot", "err", problem)
	}
	p.copy.cfg.Changed()
}

// runTransfer copies one snapshot. It has its own connection, so that flushes do not wait for it.
func (s *stream) runTransfer(t transfer) error {
	p := s.primary
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()

	hello := s.peer.newHello()
	hello.Transfer = true
	conn, _, err := s.peer.connect(ctx, hello)
	if err != nil {
		return err
	}
	remote := &remoteEnd{conn: conn, reader: frameReader{src: conn}}

	local := &localEnd{copy: p.copy, image: p.image}
	defer local.close()

	if t.Base == "" {
		t.Base = mirrorstate.BackupPrefix + rand.Text()
		if err := s.takeBase(t.Base, local, remote); err != nil {
			return err
		}
	}

	if t.toPrimary {
		return s.copySnapshot(t, remote, local)
	}
	return s.copySnapshot(t, local, remote)
}

// takeBase gives both copies a temporary snapshot of the same content.
func (s *stream) takeBase(id string, ends ...transferEnd) error {
	for _, end := range ends {
		if _, err := end.do(stepHold, []byte(id)); err != nil {
			return err
		}
	}

	// Leave little to sync while writes are paused.
	if err := s.primary.flush((*peer).required); err != nil {
		return err
	}
	if err := s.cutBase(id); err != nil {
		return err
	}

	_, _, err := s.exchangeInventories() // the mirror answers after its cut
	return err
}

func (s *stream) cutBase(id string) error {
	p := s.primary
	info := undo.Info{ID: id, Time: time.Now(), Size: s.size}
	f, err := cutFrame(info)
	if err != nil {
		return err
	}

	p.image.writing.Lock()
	defer p.image.writing.Unlock()

	if err := p.checkReadable(); err != nil {
		return err
	}
	p.changeState(func() { s.enqueue(f) })
	return p.image.takeSnapshot(info)
}

// copySnapshot runs the steps of a transfer that has a base.
func (s *stream) copySnapshot(t transfer, sender, receiver transferEnd) error {
	request, err := json.Marshal(t)
	if err != nil {
		return err
	}
	if _, err := sender.do(stepSend, request); err != nil {
		return err
	}
	if _, err := receiver.do(stepReceive, request); err != nil {
		return err
	}

	// The sender is asked until the end, because it notices that the snapshot was deleted.
	listed := false
	advance := func() error {
		batch, err := sender.do(stepRead, nil)
		if err != nil {
			return err
		}
		if len(batch) > 0 {
			_, err := receiver.do(stepWrite, batch)
			return err
		}

		id, err := receiver.do(stepFinish, nil)
		listed = len(id) > 0
		return err
	}

	for !listed {
		if err := s.primary.inTurn(s.ctx, advance, resyncWorkRatio); err != nil {
			return err
		}
	}
	return nil
}
