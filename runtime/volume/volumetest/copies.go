package volumetest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/skein-dev/skein/runtime/volume/replication"
)

const (
	writeBytes = 400 << 10 // that each write is said to have
	copyRate   = 100 << 20 // bytes a second that a copy goes with
	readTime   = 60 * time.Millisecond
)

// A Replicator makes and takes the copies of a machine for one agent.
type Replicator struct {
	*Folders
	// Alive is asked before anything changes on disk. The agent of an error is dead.
	Alive func() error
}

// What goes over the connection: who sends says which volume it is, hears what the other one has,
// and sends the rest.
type (
	greeting struct {
		ID    string
		First bool // the ending follows on this connection
	}
	welcome struct {
		Has   Data
		Base  int64 // the number of the replica
		Error *failure
	}
	ending     struct{ Members []sealedCopy }
	sealedCopy struct {
		Copy replication.Copy
		Data Data
		Base int64
	}
	answer struct {
		Copies []replication.Copy
		Error  *failure
	}
)

// A failure is an error of the other side, which callers branch on.
type failure struct {
	Kind int // by its place among kinds
	Text string
}

var kinds = []error{errors.New("it is broken"), replication.ErrNoVolume, replication.ErrGeneration, replication.ErrOwned, replication.ErrBusy}

func failed(err error) *failure {
	if err == nil {
		return nil
	}
	f := &failure{Text: err.Error()}
	for i, kind := range kinds {
		if errors.Is(err, kind) {
			f.Kind = i
		}
	}
	return f
}

func (f *failure) err() error {
	if f == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", f.Text, kinds[f.Kind])
}

// Send replicates a group: the bulk while the Pods write, and the rest while they are frozen or
// after they have exited. The data of all members goes over the first connection, which makes the
// commit atomic.
func (r *Replicator) Send(ctx context.Context, conns []io.ReadWriteCloser, g replication.Group) ([]replication.Report, error) {
	closeAll := func() {
		for _, conn := range conns {
			_ = conn.Close()
		}
	}
	defer closeAll()
	defer context.AfterFunc(ctx, closeAll)()
	out := make([]replication.Report, len(g.Members))
	first := make([]Data, len(g.Members))
	in := make([]*json.Decoder, len(conns))
	end := ending{Members: make([]sealedCopy, len(g.Members))}
	var bulk int64
	for i, m := range g.Members {
		var err error
		if first[i], err = r.source(m); err != nil {
			return out, err
		}
		var hello welcome
		in[i] = json.NewDecoder(conns[i])
		if err := errors.Join(json.NewEncoder(conns[i]).Encode(greeting{m.ID, i == 0}), in[i].Decode(&hello), hello.Error.err()); err != nil {
			return out, err
		}
		end.Members[i].Base = hello.Base
		out[i].Sent = (first[i].Len() - first[i].Until(hello.Has.Last()).Len()) * writeBytes
		bulk += out[i].Sent
	}
	if err := sleep(ctx, readTime+time.Duration(bulk)*time.Second/copyRate); err != nil {
		return out, err
	}
	frozen, err := r.seal(ctx, g, end.Members)
	if err != nil {
		return out, err
	}
	var rest int64
	for i, m := range end.Members {
		more := (m.Data.Len() - first[i].Len()) * writeBytes
		out[i].Sent, out[i].Frozen, rest = out[i].Sent+more, frozen, rest+more
	}
	if err := errors.Join(sleep(ctx, time.Duration(rest)*time.Second/copyRate), r.Alive()); err != nil {
		return out, err
	}
	for _, m := range end.Members {
		if r.sealed != nil {
			r.sealed(m.Copy.ID, m.Copy.At, m.Data)
		}
	}
	var said answer
	err = errors.Join(json.NewEncoder(conns[0]).Encode(end), in[0].Decode(&said), said.Error.err())
	for i, c := range said.Copies {
		out[i].Copy = c
	}
	return out, err
}

// Snapshot returns the data of a group's members and the time at which they were read.
func (r *Replicator) Snapshot(ctx context.Context, g replication.Group) (data []Data, at time.Time, err error) {
	members := make([]sealedCopy, len(g.Members))
	if _, err := r.seal(ctx, g, members); err != nil {
		return nil, at, err
	}
	for _, m := range members {
		data, at = append(data, m.Data), m.Copy.At
	}
	return data, at, nil
}

// seal reads the final state of each member. Reading takes time, so without a freeze the members
// are from different times.
func (r *Replicator) seal(ctx context.Context, g replication.Group, into []sealedCopy) (frozen time.Duration, err error) {
	if g.Await != nil {
		if err := g.Await(ctx); err != nil {
			return 0, err
		}
	}
	read := func(context.Context) error {
		at := r.now()
		for i, m := range g.Members {
			// Sleep first, so that a write at the instant of the freeze precedes all reads.
			if err := sleep(ctx, readTime); err != nil {
				return err
			}
			data, err := r.source(m)
			if err != nil {
				return err
			}
			into[i].Data, into[i].Copy = data, replication.Copy{ID: m.ID, Generation: m.Generation, At: at, Files: 1, Bytes: data.Len() * writeBytes}
		}
		return nil
	}
	if g.Freeze == nil {
		return 0, read(ctx)
	}
	began := time.Now()
	err = g.Freeze(ctx, read)
	return time.Since(began), err
}

func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
		return nil
	}
}

// source reads a volume that may be sent.
func (r *Replicator) source(src replication.Member) (Data, error) {
	if err := r.Alive(); err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	own := r.own[src.ID]
	switch {
	case own == nil:
		return nil, fmt.Errorf("volume %s: %w", src.ID, replication.ErrNoVolume)
	case own.Generation != src.Generation:
		return nil, fmt.Errorf("volume %s is of generation %d: %w", src.ID, own.Generation, replication.ErrGeneration)
	}
	return own.data, nil
}

// Receive takes a copy that Send sends.
func (r *Replicator) Receive(ctx context.Context, conn io.ReadWriteCloser, t replication.Target) (replication.Copy, error) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	in, to := json.NewDecoder(conn), json.NewEncoder(conn)
	var hello greeting
	if err := in.Decode(&hello); err != nil {
		return replication.Copy{}, err
	}
	base, err := r.usable(t, t.Generation)
	if err := errors.Join(to.Encode(welcome{base.data, base.Number, failed(err)}), err); err != nil || !hello.First {
		return base.Copy, err
	}
	var end ending
	if err := in.Decode(&end); err != nil {
		return base.Copy, err
	}
	copies, err := r.commit(end)
	_ = to.Encode(answer{copies, failed(err)}) // committed, whether or not the sender learns it
	if err != nil {
		return base.Copy, err
	}
	return copies[0], nil
}

// usable returns the copy that one of a generation may go on from.
func (r *Replicator) usable(t replication.Target, generation int64) (folder, error) {
	if err := r.Alive(); err != nil {
		return folder{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.base(t, generation)
}

func (r *Replicator) base(t replication.Target, generation int64) (last folder, err error) {
	if own := r.own[t.ID]; own != nil {
		return last, fmt.Errorf("volume %s, generation %d: %w", t.ID, own.Generation, replication.ErrOwned)
	}
	if have := r.copies[t.ID]; have != nil {
		last = *have
	}
	if known := max(last.Generation, t.Generation); generation < known {
		return last, fmt.Errorf("a copy of generation %d was sent, and %d is known here: %w", generation, known, replication.ErrGeneration)
	}
	return last, nil
}

// commit replaces the replicas of all members, or none.
func (r *Replicator) commit(end ending) (copies []replication.Copy, err error) {
	if err := r.Alive(); err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range end.Members {
		last, err := r.base(replication.Target{ID: m.Copy.ID, Generation: m.Copy.Generation}, m.Copy.Generation)
		if err != nil {
			return nil, err
		}
		if last.Number != m.Base {
			return nil, fmt.Errorf("the replica of volume %s has changed meanwhile: %w", m.Copy.ID, replication.ErrBusy)
		}
	}
	for _, m := range end.Members {
		m.Copy.Number = m.Base + 1
		r.copies[m.Copy.ID], copies = &folder{Copy: m.Copy, data: m.Data}, append(copies, m.Copy)
	}
	return copies, nil
}

// Copies lists the copies of other machines' volumes.
func (r *Replicator) Copies() ([]replication.Copy, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []replication.Copy
	for _, c := range r.copies {
		out = append(out, c.Copy)
	}
	return out, nil
}

// Remove forgets a copy.
func (r *Replicator) Remove(_ context.Context, id string) error {
	if err := r.Alive(); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.copies, id)
	return nil
}

// Verify finds each copy as it was sent.
func (r *Replicator) Verify(_ context.Context, id string) (replication.Copy, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.copies[id]; c != nil {
		return c.Copy, nil
	}
	return replication.Copy{}, replication.ErrNoCopy
}
