package replication

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"hash"
	"io"
	"time"

	"github.com/skein-dev/skein/internal/atomicfile"
)

// A sending is the transfer of one member of a group.
type sending struct {
	store  *Store
	group  *transfer
	member int // index in the group
	who    identity
	conn   io.ReadWriteCloser
	frames inbox
	sum    hash.Hash
	report Report

	saved *index // the volume's index on disk
	base  *index // the receiver's index before the transfer
	here  *index // the volume as last read
	there *index // what the receiver has now
	total int64
	pass  *scan
}

func (s *Store) newSending(t *transfer, member int, conn io.ReadWriteCloser, done <-chan struct{}) (*sending, error) {
	m := t.Members[member]
	if err := plainName(m.ID); err != nil {
		return nil, err
	}
	who, err := s.owned(m)
	if err != nil {
		return nil, err
	}
	saved, err := load(s.volume(m.ID, indexFile))
	if err != nil {
		return nil, err
	}
	w := &sending{store: s, group: t, member: member, who: who, conn: conn, sum: sha256.New(), saved: saved, here: saved}
	if saved != nil {
		w.total, _ = saved.size()
	}
	w.frames = listen(conn, done) // from the start, so that a failed receiver ends the transfer
	return w, nil
}

// saveIndex saves the index even after a failure, so that files need not be read again. If the
// disk is full, they are.
func (w *sending) saveIndex() {
	if w.here != w.saved && w.here != nil && w.group.Await == nil {
		_ = w.here.save(w.store.volume(w.who.ID, indexFile), atomicfile.Unsynced)
	}
}

// owned returns the identity of a volume that may be sent.
func (s *Store) owned(m Member) (identity, error) {
	who, err := readIdentity(s.volume(m.ID), m.ID)
	if err == nil && who.Generation != m.Generation {
		err = fmt.Errorf("volume %s is here with generation %d, not %d: %w", m.ID, who.Generation, m.Generation, ErrGeneration)
	}
	return who, err
}

// answer waits for the next frame, of a kind unless the other side has failed.
func (w *sending) answer(ctx context.Context, kind byte) ([]byte, error) {
	for {
		got, body, err := w.frames.next(ctx)
		switch {
		case err != nil:
			return nil, err
		case got == frameAlive:
			w.progress()
		case got == kind:
			return body, nil
		case got == frameAnswer:
			_, err := readAnswer(body)
			return nil, cmp.Or(err, errForeign)
		default:
			return nil, errForeign
		}
	}
}

// write sends a frame. What the other side says of a failure is worth more than that nothing
// can be written any more.
func (w *sending) write(ctx context.Context, frame []byte) error {
	for said := true; said; {
		select {
		case f := <-w.frames:
			switch {
			case f.err != nil:
				return f.err
			case f.kind == frameAnswer:
				_, err := readAnswer(f.body)
				return cmp.Or(err, errForeign)
			case f.kind != frameAlive:
				return errForeign
			}
		default:
			said = false
		}
	}
	for rest := frame; w.group.limit != nil && len(rest) > 0; {
		n := min(len(rest), w.group.limit.Burst())
		if err := w.group.limit.WaitN(ctx, n); err != nil {
			return err
		}
		rest = rest[n:]
	}
	if _, err := w.conn.Write(frame); err != nil {
		if _, said := w.answer(ctx, frameWelcome); said != nil {
			return said
		}
		return err
	}
	w.report.Sent += int64(len(frame))
	w.progress()
	return nil
}

func (w *sending) progress() {
	p := Progress{Pass: w.report.Passes, Sent: w.report.Sent, Total: w.total}
	if w.pass != nil {
		p.Read = w.pass.read.Load()
	}
	w.group.reportProgress(w.member, p)
}

// content sends a frame that the copy is made of.
func (w *sending) content(ctx context.Context, kind byte, plain []byte) error {
	f := framePacked(kind, plain)
	w.sum.Write(f)
	return w.write(ctx, f)
}

// finish sends the changed metadata and the ending, and waits until the replica is committed.
func (w *sending) finish(ctx context.Context, at time.Time) error {
	// A disk that was unmounted meanwhile looks like an empty volume.
	if _, err := w.store.owned(w.group.Members[w.member]); err != nil {
		return err
	}
	if err := changesTo(w.here, w.base, func(b []byte) error { return w.content(ctx, frameChanges, b) }); err != nil {
		return err
	}
	end := ending{
		Copy:  Copy{ID: w.who.ID, Generation: w.who.Generation, Group: w.who.Group, At: at},
		Index: w.here.digest(), Sum: digest(w.sum.Sum(nil)),
	}
	if w.base != nil {
		end.Base = w.base.digest()
	}
	if err := w.write(ctx, frameJSON(frameEnd, end)); err != nil {
		return err
	}
	body, err := w.answer(ctx, frameAnswer)
	if err != nil {
		return err
	}
	w.report.Copy, err = readAnswer(body)
	return err
}

// greet learns what the other side has.
func (w *sending) greet(ctx context.Context) error {
	hello := greeting{Protocol: protocolBuild, ID: w.who.ID, Generation: w.who.Generation, Awaits: w.group.Await != nil, Commit: w.group.commit}
	if w.here != nil {
		hello.Index = w.here.digest()
	}
	if err := w.write(ctx, frameJSON(frameHello, hello)); err != nil {
		return err
	}
	body, err := w.answer(ctx, frameWelcome)
	if err != nil {
		return err
	}
	var answer welcome
	if err := json.Unmarshal(body, &answer); err != nil {
		return err
	}
	if answer.Same {
		w.there, w.base = w.here, w.here
		return nil
	}
	var entries []*entry
	for {
		body, err := w.answer(ctx, frameIndex)
		if err != nil {
			return err
		}
		if len(body) == 0 {
			break
		}
		plain, err := unpackFrame(body)
		if err != nil {
			return err
		}
		p := &parser{b: plain}
		for len(p.b) > 0 {
			entries = append(entries, p.entry(true))
		}
		if p.failed {
			return errForeign
		}
	}
	if len(entries) > 0 {
		w.there = newIndex(entries)
		w.base = w.there
	}
	return nil
}

// A passResult describes a pass that ran while the Pods were running.
type passResult struct {
	changed    bool          // some file differed from the previous pass
	read, sent int64         // bytes
	took       time.Duration // without the time spent sending
}

// livePass reads the volume once and sends the changed content as it goes.
func (w *sending) livePass(ctx context.Context) (r passResult, err error) {
	w.report.Passes++
	began := time.Now()
	s := &scan{frozen: w.group.Await != nil}
	err = w.scanInto(ctx, s, func(b []byte) error {
		r.sent += int64(len(b))
		return w.content(ctx, frameRecords, b)
	})
	r.changed, r.read, r.took = s.looked, s.read.Load(), time.Since(began)-s.waited
	return r, err
}

// scanInto runs a scan of the volume, and passes the content that the receiver lacks to emit.
func (w *sending) scanInto(ctx context.Context, s *scan, emit func([]byte) error) error {
	out := &packer{full: emit}
	s.last, s.have, s.to = w.here, w.there, out
	w.pass = s
	x, err := s.run(withAlive(ctx, w.progress), w.store.volume(w.who.ID, dataDir))
	if err != nil {
		return fmt.Errorf("volume %s: %w", w.who.ID, err)
	}
	w.here, w.there = x, x
	return out.flush()
}
