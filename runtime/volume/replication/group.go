package replication

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// Member is one volume of a Group.
type Member struct {
	ID string
	// Generation is the generation that the local volume must have. Data from another owner is
	// never sent.
	Generation int64
}

// Freezer pauses everything that writes to a group, calls work, and resumes the writers. It returns
// the error from work, or an error from pausing or resuming.
type Freezer func(ctx context.Context, work func(context.Context) error) error

// Group is a consistency group: local volumes that are replicated as of one point in time. The
// receiver commits all of them or none.
type Group struct {
	Members []Member
	// Freeze is called at most once, and only if files are still changing. The work function that
	// is passed to it reads the changes since the previous pass and sends nothing. If Freeze is
	// nil, the volumes are read once, without pausing their writers.
	Freeze Freezer
	// Await, if not nil, blocks until nothing writes to the volumes anymore. It is called when the
	// sender and the receiver are both ready. The volumes are then read once, without writing back
	// dirty pages first.
	Await func(ctx context.Context) error
	// MaxFreeze limits how long the work passed to Freeze may take for all members together; 0
	// means DefaultMaxFreeze. If the work needs longer, Send fails with ErrFreeze. If Send can
	// predict this, it fails without freezing.
	MaxFreeze time.Duration
	// Rate limits the bytes per second for all members together; 0 means no limit.
	Rate int64
	// Progress, if not nil, is called about once per megabyte sent, and every few seconds while
	// either side is working. Calls do not overlap.
	Progress func(Progress)
}

// DefaultMaxFreeze is the longest time for which Pods are frozen.
const DefaultMaxFreeze = 3 * time.Second

// Progress describes a running transfer, summed over the members of its group.
type Progress struct {
	Pass  int   // starts at 1
	Sent  int64 // bytes sent
	Read  int64 // bytes of files read in this pass
	Total int64 // last known size of the volumes; 0 if unknown
}

// Report is the result of replicating one volume.
type Report struct {
	Replica Replica       // the state of the replica
	Passes  int           // passes while the Pods were running
	Sent    int64         // bytes sent
	Frozen  time.Duration // duration of Freeze; 0 if it was not called
}

// Send replicates a group. conns[i] is connected to the Receive call for g.Members[i], and all of
// those calls must use the same Store. Send returns when every replica is durable and has been read
// back. If it fails, the replicas are either all at their previous point in time or all at the new
// one. It always closes conns and returns one report per member.
func (s *Store) Send(ctx context.Context, conns []io.ReadWriteCloser, g Group) ([]Report, error) {
	closeAll := func() {
		for _, conn := range conns {
			_ = conn.Close()
		}
	}
	defer closeAll()
	defer context.AfterFunc(ctx, closeAll)()
	done := make(chan struct{})
	defer close(done)

	t := &transfer{Group: g, progress: make([]Progress, len(g.Members))}
	if g.Rate > 0 {
		t.limit = rate.NewLimiter(rate.Limit(g.Rate), frameSize)
	}
	if len(g.Members) > 1 {
		t.commit = &commitRef{Token: rand.Text(), Size: len(g.Members)}
	}
	reports := make([]Report, len(g.Members))
	for i := range g.Members {
		w, err := s.newSender(t, i, conns[i], done)
		if err != nil {
			return reports, err
		}
		t.members = append(t.members, w)
	}
	err := t.run(ctx, s.dir)
	for i, w := range t.members {
		w.saveIndex()
		reports[i] = w.report
	}
	if ctx.Err() != nil && err != nil {
		err = errors.Join(context.Cause(ctx), err)
	}
	return reports, err
}

// transfer is the state of one Send call.
type transfer struct {
	Group
	members []*sender
	limit   *rate.Limiter
	commit  *commitRef // nil for a single volume

	mu       sync.Mutex
	progress []Progress // by member
}

func (t *transfer) reportProgress(member int, p Progress) {
	if t.Progress == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.progress[member] = p
	var sum Progress
	for _, p := range t.progress {
		sum = Progress{max(sum.Pass, p.Pass), sum.Sent + p.Sent, sum.Read + p.Read, sum.Total + p.Total}
	}
	t.Progress(sum)
}

func (t *transfer) run(ctx context.Context, spoolDir string) error {
	for _, w := range t.members {
		if err := w.handshake(ctx); err != nil {
			return err
		}
	}
	if t.Await != nil {
		if err := t.Await(ctx); err != nil {
			return err
		}
	}
	p := &passes{Group: t.Group, spoolDir: spoolDir}
	for _, w := range t.members {
		p.members = append(p.members, w)
	}
	at, err := p.run(ctx, 1)
	for _, w := range t.members {
		w.report.Frozen = p.frozen
	}
	if err != nil {
		return err
	}
	// The members finish concurrently, because no receiver responds before all are prepared.
	errs := make([]error, len(t.members))
	var wg sync.WaitGroup
	for i, w := range t.members {
		wg.Go(func() {
			defer w.conn.Close() // after an error, this aborts the other receivers
			errs[i] = w.finish(ctx, at)
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil && !errors.Is(err, errAborted) {
			return err
		}
	}
	return cmp.Or(errs...)
}
