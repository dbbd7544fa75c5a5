package copy

import (
	"context"
	"errors"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ErrNoCopies is returned if the leader has not, or not yet, assigned any replicas of a volume.
var ErrNoCopies = errors.New("no node is assigned a replica of the volume")

const (
	progressInterval  = 500 * time.Millisecond // time between progress updates
	recordTimeout     = 30 * time.Second       // how long to wait for the leader to record a transfer
	assignmentTimeout = 10 * time.Second       // how long to wait for the volume's assignment
)

// Now updates the replicas of a local volume immediately. For each replica, it calls progress
// periodically and once more with the final result. The final result is sent after the leader has
// recorded the transfer, so that a failover can find the replica.
func (c *Copier) Now(ctx context.Context, id string, progress func(*skeinv1.CopyVolumeResponse) error) error {
	type nodeResult struct {
		node string
		outcome
	}
	pending := c.awaitJobs(ctx, id)
	results := make(chan nodeResult)
	if len(pending) == 0 {
		return ErrNoCopies
	}
	for node, j := range pending {
		go func() {
			o := c.request(ctx, j, id)
			o.awaitLeader(ctx)
			select {
			case results <- nodeResult{node, o}:
			case <-ctx.Done():
			}
		}()
	}
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	for len(pending) > 0 {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case e := <-results:
			delete(pending, e.node)
			if err := progress(e.message(id, e.node)); err != nil {
				return err
			}
		case <-ticker.C:
			for node, j := range pending {
				p := j.currentProgress()
				if err := progress(&skeinv1.CopyVolumeResponse{Node: node, BytesSent: p.Sent, BytesRead: p.Read, BytesTotal: p.Total}); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// request runs a job immediately and returns the outcome. If the job is replaced in the meantime
// because its group has changed, request retries with the new job for volume id.
func (c *Copier) request(ctx context.Context, j *job, id string) outcome {
	for {
		result := make(chan outcome, 1)
		j.trigger(result)
		select {
		case o := <-result:
			return o
		case <-ctx.Done():
			return j.failed(ctx.Err())
		case <-j.ended:
		}
		next := c.awaitJobs(ctx, id)[j.node]
		if next == nil || next == j {
			return j.failed(errors.New("node " + j.node + " no longer keeps a replica of the volume"))
		}
		j = next
	}
}

// awaitJobs returns the jobs of a volume by target node. It waits briefly for them, because the
// assignment may arrive after the request if the agent has just started or the volume is new.
func (c *Copier) awaitJobs(ctx context.Context, id string) map[string]*job {
	timer := time.NewTimer(assignmentTimeout)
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

// awaitLeader waits until the leader has recorded the transfer.
func (o *outcome) awaitLeader(ctx context.Context) {
	if o.recorded == nil {
		return
	}
	timer := time.NewTimer(recordTimeout)
	defer timer.Stop()
	select {
	case <-o.recorded:
	case <-ctx.Done():
	case <-timer.C:
		o.problem = "the replica is complete, but no leader has recorded it yet, so \"skein volume failover\" " +
			"cannot use it: see \"skein status\""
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
		out.TimeMs = r.Replica.At.UnixMilli()
		out.Bytes = r.Replica.Bytes
		out.Files = r.Replica.Files
		out.FrozenUs = r.Frozen.Microseconds()
		if r.Replica.Warning != "" && out.Problem == "" {
			out.Problem = "warning: the replica on node " + node + " is incomplete: " + r.Replica.Warning
		}
	}
	return out
}
