package replication

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"hash"
	"io"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// sender transfers one member of a group.
type sender struct {
	origin
	group  *transfer
	member int // index in the group
	conn   io.ReadWriteCloser
	frames inbox
	sum    hash.Hash
	report Report
	buf    []byte // the last data frame

	saved  *index // the volume's index on disk
	base   *index // the receiver's index before the transfer
	local  *index // the volume as last scanned
	remote *index // the receiver's current state
	total  int64
	pass   *scan
}

func (s *Store) newSender(t *transfer, member int, conn io.ReadWriteCloser, done <-chan struct{}) (*sender, error) {
	from, err := s.origin(t.Members[member])
	if err != nil {
		return nil, err
	}
	w := &sender{origin: from, group: t, member: member, conn: conn, sum: sha256.New()}
	var saved *index
	if w.at.Index != "" {
		if saved, err = load(w.at.Index); err != nil {
			return nil, err
		}
	}
	w.saved = saved
	w.local = saved
	if saved != nil {
		w.total, _ = saved.size()
	}
	w.frames = listen(conn, done) // start now, so that a receiver's failure ends the transfer
	return w, nil
}

// saveIndex saves the index even after a failed transfer, so that the files need not be read again.
// It ignores errors such as a full disk, because a missing index only costs a rescan.
func (w *sender) saveIndex() {
	if w.local != w.saved && w.local != nil && w.group.Await == nil && w.at.Index != "" {
		_ = w.local.save(w.at.Index, atomicfile.Unsynced)
	}
}

// expect waits for the next frame, which must be of the given kind. It returns the receiver's error
// if it reports one.
func (w *sender) expect(ctx context.Context, kind byte) ([]byte, error) {
	for {
		got, body, err := w.frames.next(ctx)
		switch {
		case err != nil:
			return nil, err
		case got == frameKeepalive:
			w.progress()
		case got == kind:
			return body, nil
		case got == frameResponse:
			_, err := readResponse(body)
			return nil, cmp.Or(err, errProtocol)
		default:
			return nil, errProtocol
		}
	}
}

// write sends a frame. If the receiver has reported an error, write returns the receiver's error
// rather than the less useful write error.
func (w *sender) write(ctx context.Context, frame []byte) error {
	for pending := true; pending; {
		select {
		case f := <-w.frames:
			switch {
			case f.err != nil:
				return f.err
			case f.kind == frameResponse:
				_, err := readResponse(f.body)
				return cmp.Or(err, errProtocol)
			case f.kind != frameKeepalive:
				return errProtocol
			}
		default:
			pending = false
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
		if _, remoteErr := w.expect(ctx, frameWelcome); remoteErr != nil {
			return remoteErr
		}
		return err
	}
	w.report.Sent += int64(len(frame))
	w.progress()
	return nil
}

func (w *sender) progress() {
	p := Progress{Pass: w.report.Passes, Sent: w.report.Sent, Total: w.total}
	if w.pass != nil {
		p.Read = w.pass.read.Load()
	}
	w.group.reportProgress(w.member, p)
}

// content sends a data frame and adds it to the transfer's checksum.
func (w *sender) content(ctx context.Context, kind byte, plain []byte) error {
	w.buf = compressInto(w.buf, kind, plain)
	w.sum.Write(w.buf)
	return w.write(ctx, w.buf)
}

// finish sends the changed metadata and the trailer, and waits until the replica is committed.
func (w *sender) finish(ctx context.Context, at time.Time) error {
	// A disk that was unmounted during the transfer looks like an empty volume.
	if _, err := w.owned(); err != nil {
		return err
	}
	if err := changesTo(w.local, w.base, func(b []byte) error { return w.content(ctx, frameChanges, b) }); err != nil {
		return err
	}
	end := trailer{
		Replica: Replica{ID: w.ident.ID, Generation: w.ident.Generation, Group: w.ident.Group, At: at},
		Index:   w.local.digest(), Sum: digest(w.sum.Sum(nil)),
	}
	if w.base != nil {
		end.Base = w.base.digest()
	}
	if err := w.write(ctx, frameJSON(frameEnd, end)); err != nil {
		return err
	}
	body, err := w.expect(ctx, frameResponse)
	if err != nil {
		return err
	}
	w.report.Replica, err = readResponse(body)
	return err
}

// handshake sends the hello and obtains the receiver's index.
func (w *sender) handshake(ctx context.Context) error {
	hello := helloMsg{Protocol: protocolVersion, ID: w.ident.ID, Generation: w.ident.Generation, Awaits: w.group.Await != nil, Commit: w.group.commit}
	if w.local != nil {
		hello.Index = w.local.digest()
	}
	if err := w.write(ctx, frameJSON(frameHello, hello)); err != nil {
		return err
	}
	body, err := w.expect(ctx, frameWelcome)
	if err != nil {
		return err
	}
	var reply welcomeMsg
	if err := json.Unmarshal(body, &reply); err != nil {
		return err
	}
	if reply.Same {
		w.remote = w.local
		w.base = w.local
		return nil
	}
	var entries []*entry
	for {
		body, err := w.expect(ctx, frameIndex)
		if err != nil {
			return err
		}
		if len(body) == 0 {
			break
		}
		plain, err := decompressFrame(body)
		if err != nil {
			return err
		}
		p := &parser{b: plain}
		for len(p.b) > 0 {
			entries = append(entries, p.entry(true))
		}
		if p.failed {
			return errProtocol
		}
	}
	if len(entries) > 0 {
		w.remote = newIndex(entries)
		w.base = w.remote
	}
	return nil
}

func (w *sender) livePass(ctx context.Context) (r passResult, err error) {
	w.report.Passes++
	start := time.Now()
	s := &scan{frozen: w.group.Await != nil}
	err = w.scanInto(ctx, s, func(b []byte) error {
		r.sent += int64(len(b))
		return w.content(ctx, frameRecords, b)
	})
	r.changed = s.dirty
	r.read = s.read.Load()
	r.took = time.Since(start) - s.waited
	return r, err
}

func (w *sender) hold(ctx context.Context, to *spool) error {
	return w.scanInto(ctx, &scan{frozen: true}, to.put)
}

func (w *sender) release(ctx context.Context, from *spool) error {
	return from.each(func(b []byte) error { return w.content(ctx, frameRecords, b) })
}

// scanInto runs a scan of the volume, and passes the content that the receiver lacks to emit.
func (w *sender) scanInto(ctx context.Context, s *scan, emit func([]byte) error) error {
	out := &recordWriter{emit: emit}
	s.last = w.local
	s.remote = w.remote
	s.dst = out
	w.pass = s
	x, err := s.run(withKeepalive(ctx, w.progress), filepath.Join(w.at.Dir, dataDir))
	if err != nil {
		return fmt.Errorf("volume %s: %w", w.ident.ID, err)
	}
	w.local = x
	w.remote = x
	return out.flush()
}
