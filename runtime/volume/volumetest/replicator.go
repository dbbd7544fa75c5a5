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
	writeBytes = 400 << 10 // simulated size of each write
	copyRate   = 100 << 20 // simulated transfer rate in bytes per second
	readTime   = 60 * time.Millisecond
)

// Replicator sends and receives the replicas of one node, for one run of its agent.
type Replicator struct {
	*Store
	// Alive is called before each change to the disk. An error means that the agent is dead.
	Alive func() error
}

// Messages of the simulated protocol. The sender names the volume, the receiver replies with what
// it has, and the sender sends the rest.
type (
	helloMsg struct {
		ID    string
		First bool // the trailer follows on this connection
	}
	welcomeMsg struct {
		Has   Data
		Base  int64 // the replica's Number
		Error *failure
	}
	trailer       struct{ Members []sealedReplica }
	sealedReplica struct {
		Copy replication.Replica
		Data Data
		Base int64
	}
	response struct {
		Copies []replication.Replica
		Error  *failure
	}
)

// failure is an error from the peer that callers can test with errors.Is.
type failure struct {
	Kind int // index into kinds
	Text string
}

var kinds = []error{errors.New("replication failed"), replication.ErrNoVolume, replication.ErrGeneration, replication.ErrOwned, replication.ErrBusy}

func newFailure(err error) *failure {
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

// Send replicates a group. It sends most of the data while the Pods write, and the rest while they
// are frozen or after they have exited. The data of all members goes over the first connection, so
// that the commit is atomic.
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
	end := trailer{Members: make([]sealedReplica, len(g.Members))}
	var bulk int64
	for i, m := range g.Members {
		var err error
		if first[i], err = r.source(m); err != nil {
			return out, err
		}
		var hello welcomeMsg
		in[i] = json.NewDecoder(conns[i])
		if err := errors.Join(json.NewEncoder(conns[i]).Encode(helloMsg{m.ID, i == 0}), in[i].Decode(&hello), hello.Error.err()); err != nil {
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
		out[i].Sent += more
		out[i].Frozen = frozen
		rest += more
	}
	if err := errors.Join(sleep(ctx, time.Duration(rest)*time.Second/copyRate), r.Alive()); err != nil {
		return out, err
	}
	for _, m := range end.Members {
		if r.sealed != nil {
			r.sealed(m.Copy.ID, m.Copy.At, m.Data)
		}
	}
	var resp response
	err = errors.Join(json.NewEncoder(conns[0]).Encode(end), in[0].Decode(&resp), resp.Error.err())
	for i, c := range resp.Copies {
		out[i].Replica = c
	}
	return out, err
}

// Snapshot returns the data of a group's members and the time at which they were read.
func (r *Replicator) Snapshot(ctx context.Context, g replication.Group) (data []Data, at time.Time, err error) {
	members := make([]sealedReplica, len(g.Members))
	if _, err := r.seal(ctx, g, members); err != nil {
		return nil, at, err
	}
	for _, m := range members {
		data = append(data, m.Data)
		at = m.Copy.At
	}
	return data, at, nil
}

// seal reads the final state of each member. Reading takes time, so without a freeze the members
// are read at different times.
func (r *Replicator) seal(ctx context.Context, g replication.Group, dst []sealedReplica) (frozen time.Duration, err error) {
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
			dst[i].Data = data
			dst[i].Copy = replication.Replica{ID: m.ID, Generation: m.Generation, At: at, Files: 1, Bytes: data.Len() * writeBytes}
		}
		return nil
	}
	if g.Freeze == nil {
		return 0, read(ctx)
	}
	start := time.Now()
	err = g.Freeze(ctx, read)
	return time.Since(start), err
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
		return nil, fmt.Errorf("volume %s has generation %d: %w", src.ID, own.Generation, replication.ErrGeneration)
	}
	return own.data, nil
}

// Receive accepts a transfer from Send.
func (r *Replicator) Receive(ctx context.Context, conn io.ReadWriteCloser, t replication.Target) (replication.Replica, error) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	in := json.NewDecoder(conn)
	to := json.NewEncoder(conn)
	var hello helloMsg
	if err := in.Decode(&hello); err != nil {
		return replication.Replica{}, err
	}
	base, err := r.usable(t, t.Generation)
	if err := errors.Join(to.Encode(welcomeMsg{base.data, base.Number, newFailure(err)}), err); err != nil || !hello.First {
		return base.Replica, err
	}
	var end trailer
	if err := in.Decode(&end); err != nil {
		return base.Replica, err
	}
	copies, err := r.commit(end)
	_ = to.Encode(response{copies, newFailure(err)}) // committed, even if the response is lost
	if err != nil {
		return base.Replica, err
	}
	return copies[0], nil
}

// usable returns the replica that a sender of the given generation may update.
func (r *Replicator) usable(t replication.Target, generation int64) (volumeDir, error) {
	if err := r.Alive(); err != nil {
		return volumeDir{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.base(t, generation)
}

func (r *Replicator) base(t replication.Target, generation int64) (last volumeDir, err error) {
	if own := r.own[t.ID]; own != nil {
		return last, fmt.Errorf("volume %s, generation %d: %w", t.ID, own.Generation, replication.ErrOwned)
	}
	if existing := r.replicas[t.ID]; existing != nil {
		last = *existing
	}
	if latest := max(last.Generation, t.Generation); generation < latest {
		return last, fmt.Errorf("received generation %d, but this node is at generation %d: %w", generation, latest, replication.ErrGeneration)
	}
	return last, nil
}

// commit replaces the replicas of all members, or none.
func (r *Replicator) commit(end trailer) (copies []replication.Replica, err error) {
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
			return nil, fmt.Errorf("the replica of volume %s changed during the transfer: %w", m.Copy.ID, replication.ErrBusy)
		}
	}
	for _, m := range end.Members {
		m.Copy.Number = m.Base + 1
		r.replicas[m.Copy.ID] = &volumeDir{Replica: m.Copy, data: m.Data}
		copies = append(copies, m.Copy)
	}
	return copies, nil
}

// Replicas lists the replicas of other nodes' volumes.
func (r *Replicator) Replicas() ([]replication.Replica, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []replication.Replica
	for _, c := range r.replicas {
		out = append(out, c.Replica)
	}
	return out, nil
}

// Remove deletes a replica.
func (r *Replicator) Remove(_ context.Context, id string) error {
	if err := r.Alive(); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.replicas, id)
	return nil
}

// Verify returns the replica's state. Simulated replicas are never damaged.
func (r *Replicator) Verify(_ context.Context, id string) (replication.Replica, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.replicas[id]; c != nil {
		return c.Replica, nil
	}
	return replication.Replica{}, replication.ErrNoReplica
}
