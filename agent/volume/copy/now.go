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
	pending := c.awaitJobs(ctx, id)
	if len(pending) == 0 {
		return ErrNoCopies
	}

	type nodeResult struct {
		node    string
		outcome outcome
	}
	results := make(chan nodeResult)
	for node, j := range pending {
		go func() {
			result := c.request(ctx, j, id)
			result.awaitLeader(ctx)

			select {
			case results <- nodeResult{node: node, outcome: result}:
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

		case result := <-results:
			delete(pending, result.node)
			if err := progress(result.outcome.message(id, result.node)); err != nil {
				return err
			}

		case <-ticker.C:
			for _, j := range pending {
				if err := progress(j.progressMessage()); err != nil {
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
		answer := make(chan outcome, 1)
		j.trigger(answer)

		select {
		case result := <-answer:
			return result
		case <-ctx.Done():
			return j.failed(ctx.Err())
		case <-j.ended:
		}

		jobs := c.awaitJobs(ctx, id)
		next := jobs[j.node]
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
		jobs, assigned := c.jobsOf(id)
		if len(jobs) > 0 {
			return jobs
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

// jobsOf returns the jobs of a volume by target node, and a channel that is closed when the next
// assignment arrives.
func (c *Copier) jobsOf(id string) (map[string]*job, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()

	jobs := map[string]*job{}
	for key, j := range c.jobs {
		if j.has(id) {
			jobs[key.node] = j
		}
	}
	return jobs, c.assigned
}

// Progress returns the bytes that the latest transfer of a volume's group to a node has read, and their
// estimated total. It returns zeros after the first pass, because later ones read only the changes.
func (c *Copier) Progress(id, node string) (read, total int64) {
	jobs, _ := c.jobsOf(id)
	if jobs[node] == nil {
		return 0, 0
	}

	progress := jobs[node].currentProgress()
	if progress.Pass > 1 {
		return 0, 0
	}
	return progress.Read, progress.Total
}

func (j *job) progressMessage() *skeinv1.CopyVolumeResponse {
	progress := j.currentProgress()
	return &skeinv1.CopyVolumeResponse{
		Node:       j.node,
		BytesSent:  progress.Sent,
		BytesRead:  progress.Read,
		BytesTotal: progress.Total,
	}
}

// awaitLeader waits until the leader has recorded the transfer. After a timeout, it sets o.problem.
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
func (o *outcome) message(id, node string) *skeinv1.CopyVolumeResponse {
	report, sent := o.reports[id]
	msg := &skeinv1.CopyVolumeResponse{Node: node, Done: true, Problem: o.problem, BytesSent: report.Sent}
	if o.err != nil {
		return msg
	}
	if !sent {
		msg.Problem = explain(node, errAbsent)
		return msg
	}

	msg.TimeMs = report.Replica.At.UnixMilli()
	msg.Bytes = report.Replica.Bytes
	msg.Files = report.Replica.Files
	msg.FrozenUs = report.Frozen.Microseconds()
	msg.Unfrozen = o.unfrozen
	if report.Replica.Warning != "" && msg.Problem == "" {
		msg.Problem = "warning: the replica on node " + node + " is incomplete: " + report.Replica.Warning
	}
	return msg
}
