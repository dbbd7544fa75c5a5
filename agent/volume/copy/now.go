package copy

import (
	"context"
	"errors"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ErrNoCopies says that the leader wants no copies of a volume, or none yet.
var ErrNoCopies = errors.New("no node is to keep a copy of it")

const (
	tellEvery    = 500 * time.Millisecond // how far copies are
	hearPatience = 30 * time.Second       // until it is told that the leader does not know of a copy
	jobsPatience = 10 * time.Second       // until this node has heard who is to keep copies
)

// Now makes the copies of a volume of this node at once, and tells how far each is, at its end for
// certain. That is when the leader has written it down, so that a failover finds the copy.
func (c *Copier) Now(ctx context.Context, id string, tell func(*skeinv1.CopyVolumeResponse) error) error {
	type ended struct {
		node string
		outcome
	}
	left, ends := c.jobsOf(ctx, id), make(chan ended)
	if len(left) == 0 {
		return ErrNoCopies
	}
	for node, j := range left {
		go func() {
			o := c.request(ctx, j, id)
			o.awaitLeader(ctx)
			select {
			case ends <- ended{node, o}:
			case <-ctx.Done():
			}
		}()
	}
	ticker := time.NewTicker(tellEvery)
	defer ticker.Stop()
	for len(left) > 0 {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case e := <-ends:
			delete(left, e.node)
			if err := tell(e.message(id, e.node)); err != nil {
				return err
			}
		case <-ticker.C:
			for node, j := range left {
				p := j.far()
				if err := tell(&skeinv1.CopyVolumeResponse{Node: node, BytesSent: p.Sent, BytesRead: p.Read, BytesTotal: p.Total}); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// request runs a job now and returns the outcome. If the job is replaced meanwhile, because its
// group has changed, request asks the job that has volume id from then on.
func (c *Copier) request(ctx context.Context, j *job, id string) outcome {
	for {
		answer := make(chan outcome, 1)
		j.ask(answer)
		select {
		case o := <-answer:
			return o
		case <-ctx.Done():
			return j.failed(ctx.Err())
		case <-j.ended:
		}
		next := c.jobsOf(ctx, id)[j.node]
		if next == nil || next == j {
			return j.failed(errors.New("node " + j.node + " no longer keeps a replica of it"))
		}
		j = next
	}
}

// jobsOf returns the copies of a volume, by node. An agent that has just started, or whose volume is
// new, hears of them a moment later than who asks.
func (c *Copier) jobsOf(ctx context.Context, id string) map[string]*job {
	timer := time.NewTimer(jobsPatience)
	defer timer.Stop()
	for {
		out := map[string]*job{}
		c.mu.Lock()
		assigned := c.assigned
		for key, j := range c.jobs {
			if j.has(id) {
				out[key.node] = j
			}
		}
		c.mu.Unlock()
		if len(out) > 0 {
			return out
		}
		select {
		case <-assigned:
		case <-timer.C:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// awaitLeader waits until the leader has written the copy down.
func (o *outcome) awaitLeader(ctx context.Context) {
	if o.heard == nil {
		return
	}
	timer := time.NewTimer(hearPatience)
	defer timer.Stop()
	select {
	case <-o.heard:
	case <-ctx.Done():
	case <-timer.C:
		o.problem = "the copy is whole, but no leader has heard of it yet, and until then \"skein volume failover\" does not find it: see \"skein status\""
	}
}

// message describes the outcome for one volume.
func (o outcome) message(id, node string) *skeinv1.CopyVolumeResponse {
	r, sent := o.reports[id]
	out := &skeinv1.CopyVolumeResponse{Node: node, Done: true, Problem: o.problem, BytesSent: r.Sent}
	switch {
	case o.err != nil:
	case !sent:
		out.Problem = explain(node, errAbsent)
	default:
		out.TimeMs, out.Bytes, out.Files, out.FrozenUs = r.Copy.At.UnixMilli(), r.Copy.Bytes, r.Copy.Files, r.Frozen.Microseconds()
		if r.Copy.Warning != "" && out.Problem == "" {
			out.Problem = "warning: the replica on node " + node + " is incomplete: " + r.Copy.Warning
		}
	}
	return out
}
