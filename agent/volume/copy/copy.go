package copy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

var (
	// errAbsent means that the volume is not on this node: no Pod has used it yet, or its data is
	// lost.
	errAbsent = errors.New("the volume's data is not on this node")
	// errUsed means that the final transfer cannot finish because a container still uses the
	// volume.
	errUsed = errors.New("a container still uses the volume")
	// errStalled aborts a transfer that makes no progress.
	errStalled = errors.New("the transfer has stalled")
)

// stallTimeout is how long a transfer may make no progress before it is aborted. The timeout is
// long because the receiver may have a lot of data to write to disk.
const stallTimeout = 15 * time.Minute

// copy replicates the members once. An urgent transfer does not wait for other jobs.
func (j *job) copy(ctx context.Context, members []member, urgent bool) outcome {
	c := j.copier
	p := j.phaseOf(members)
	present, err := j.present(ctx, members, p)
	if err != nil {
		return j.failed(err)
	}
	if len(present) == 0 {
		return outcome{stopped: true} // the move has nothing to send
	}
	if !urgent {
		sem := c.incrementalSem
		if !j.completed {
			sem = c.initialSem
		}
		select {
		case sem <- struct{}{}:
			defer func() { <-sem }()
		case <-ctx.Done():
			return j.failed(ctx.Err())
		}
	}
	j.setProgress(replication.Progress{})
	if p.stopping {
		return j.sendFinal(ctx, present, p)
	}
	var reports map[string]replication.Report
	hooks, err := freeze.Run(ctx, c.cfg.Pods, j.ids, func(freezer replication.Freezer) (err error) {
		reports, err = j.send(ctx, present, replication.Group{Freeze: freezer, Rate: c.cfg.Rate})
		return err
	})
	o := outcome{reports: reports, err: err, hooks: hooks.Took}
	if err != nil {
		o.problem = explain(j.node, err)
	} else if hooks.AfterErr != nil {
		o.problem = hooks.AfterErr.Error() // the replicas are valid
	}
	return o
}

// present returns the members that have data. It omits members that no Pod has used yet. It fails
// if any other member is absent, because replicating the rest would make the replicas inconsistent.
// The result is empty only for the final transfer of a move.
func (j *job) present(ctx context.Context, members []member, p phase) (present []replication.Member, err error) {
	c := j.copier
	for _, m := range members {
		// If the volume has moved here and no Pod has used it since, its data is still stored as a
		// replica.
		if err := c.cfg.Volumes.Adopt(ctx, m.id, m.Generation, m.Quarantined); err != nil {
			return nil, err
		}
	}
	owned, listErr := c.cfg.Volumes.Owned()
	for _, m := range members {
		generation, ok := owned[m.id]
		switch {
		case ok && generation == m.Generation:
			present = append(present, replication.Member{ID: m.id, Generation: m.Generation})
		case ok || listErr != nil:
			return nil, errors.Join(errAbsent, listErr)
		case p.stopping:
			// The leader completes the move only if the volume is known to be new.
			if used, err := c.used(ctx, m.id); err != nil || used {
				return nil, errors.Join(errUsed, err)
			}
		case !m.New:
			return nil, errAbsent
		}
	}
	if len(present) == 0 && !p.stopping {
		return nil, errAbsent
	}
	return present, nil
}

// sendFinal performs the final transfer of a move. It sends the data as it is after the last Pod
// has exited.
func (j *job) sendFinal(ctx context.Context, present []replication.Member, p phase) outcome {
	c := j.copier
	reports, err := j.send(ctx, present, replication.Group{Await: func(ctx context.Context) error { return j.awaitExit(ctx, p) }})
	if err != nil {
		return outcome{reports: reports, err: err, problem: explain(j.node, err)}
	}
	if used, err := c.used(ctx, j.ids...); err != nil || used {
		return j.failed(errors.Join(errUsed, err))
	}
	for _, m := range present {
		if err := c.cfg.Volumes.Moved(m.ID, m.Generation, reports[m.ID].Replica.At); err != nil {
			return j.failed(err)
		}
	}
	return outcome{reports: reports, stopped: true}
}

// used reports whether anything can still write to any of the volumes. It checks mounts too,
// because a Pod that is deleted without a grace period disappears from the store before its
// containers exit.
func (c *Copier) used(ctx context.Context, ids ...string) (bool, error) {
	for _, id := range ids {
		if used, err := c.cfg.Pods.VolumeUsed(ctx, id); err != nil || used {
			return true, err
		}
		if mounted, err := c.cfg.Volumes.Mounted(id); err != nil || mounted {
			return true, err
		}
	}
	return false, nil
}

const (
	// exitTimeout is how long the receiver waits for the last Pod to exit. After that, the transfer
	// is retried.
	exitTimeout = time.Minute
	// exitPollInterval is how often to check whether the last Pod has exited, in case no signal
	// arrives.
	exitPollInterval = 200 * time.Millisecond
)

// awaitExit waits until no container uses any of the moving volumes.
func (j *job) awaitExit(ctx context.Context, p phase) error {
	ctx, cancel := context.WithTimeout(ctx, exitTimeout)
	defer cancel()
	for {
		used, err := j.copier.used(ctx, j.ids...)
		if err == nil && !used {
			return nil
		}
		j.mu.Lock()
		current := j.phaseOf(j.members)
		j.mu.Unlock()
		if err != nil || current != p {
			return errors.Join(errUsed, err)
		}
		timer := time.NewTimer(exitPollInterval)
		select {
		case <-ctx.Done():
			timer.Stop()
			return errUsed
		case <-j.freed.C():
		case <-timer.C:
		}
		timer.Stop()
	}
}

// send connects to the target node once per member, and replicates the members as group g.
func (j *job) send(ctx context.Context, members []replication.Member, g replication.Group) (map[string]replication.Report, error) {
	c := j.copier
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(stallTimeout, func() { cancel(errStalled) })
	defer watchdog.Stop()
	var conns []io.ReadWriteCloser
	defer func() {
		for _, conn := range conns {
			_ = conn.Close() // a second Close after Send has no effect
		}
	}()
	for _, m := range members {
		var images map[string]string
		var err error
		if g.Await == nil { // skip the images in a final transfer, so that stopped Pods do not wait for pulls
			if images, err = c.cfg.Pods.VolumeImages(m.ID); err != nil {
				return nil, err
			}
		}
		conn, err := c.cfg.Connect(ctx, j.node, m.ID, m.Generation, images)
		if err != nil {
			return nil, err
		}
		conns = append(conns, conn)
	}
	g.Members = members
	g.Progress = func(p replication.Progress) {
		watchdog.Reset(stallTimeout)
		j.setProgress(p)
	}
	reports, err := c.cfg.Copies.Send(ctx, conns, g)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errStalled) {
		err = cause
	}
	out := map[string]replication.Report{}
	for i, r := range reports {
		out[members[i].ID] = r
	}
	return out, err
}

func (j *job) failed(err error) outcome { return outcome{err: err, problem: explain(j.node, err)} }

// isTransient reports whether an error usually resolves itself. Such errors occur because nodes
// restart, and learn of changes at different times.
func isTransient(err error) bool {
	for _, target := range []error{errAbsent, errUsed, replication.ErrBusy, replication.ErrOwned, replication.ErrGeneration} {
		if errors.Is(err, target) {
			return true
		}
	}
	if isUnreachable(err) {
		return true
	}
	switch connect.CodeOf(err) {
	case connect.CodeCanceled, connect.CodeDeadlineExceeded, connect.CodeAborted, connect.CodeFailedPrecondition:
		return true
	}
	return false
}

// isUnreachable reports whether err came from the transport rather than from the other node.
func isUnreachable(err error) bool {
	var connectErr *connect.Error
	var netErr net.Error
	return errors.As(err, &connectErr) && (connectErr.Code() == connect.CodeUnavailable || !connectErr.IsRemote() && connectErr.Code() == connect.CodeUnknown) || errors.As(err, &netErr)
}

// maxProblem bounds the length of a reported failure, in bytes.
const maxProblem = 300

// explain describes why replication to a node failed. The same failure always produces the same
// text, so that the leader stores it only once.
func explain(node string, err error) string {
	switch {
	case errors.Is(err, replication.ErrFull):
		return "the disk of node " + node + " does not have enough free space for the replica"
	case errors.Is(err, replication.ErrFreeze):
		return fmt.Sprintf("the volume's Pods would be frozen for more than %s while the last changes are read; set "+
			"the annotation %s on them to a command that makes the files safe to read while the Pods run",
			replication.DefaultMaxFreeze, storage.AnnotationBeforeCopy)
	case errors.Is(err, errAbsent):
		return "the volume has no data on its node: no Pod has used it yet, or the data is lost"
	case connect.CodeOf(err) == connect.CodeUnimplemented:
		return "node " + node + " runs an older build that cannot store replicas: upgrade it"
	case isUnreachable(err):
		return "node " + node + " is unreachable"
	}
	text := err.Error()
	var connectErr *connect.Error
	if errors.As(err, &connectErr) {
		text = connectErr.Message()
	}
	if len(text) > maxProblem {
		text = text[:maxProblem] + "…"
	}
	return strings.ToValidUTF8(text, "?") // protobuf would reject the whole report otherwise
}
