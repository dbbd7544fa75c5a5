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
	// errAbsent says that the volume is not here: no Pod has used it yet, or its data is lost.
	errAbsent = errors.New("its data is not on this node")
	// errUsed says that a container still has a volume whose last copy is to be made.
	errUsed = errors.New("a container still uses it")
	// errStalled ends a copy that makes no progress.
	errStalled = errors.New("nothing has gone over the connection for too long")
)

// stall is how long a copy may make no progress. The other side may have much to write to its
// disk meanwhile.
const stall = 15 * time.Minute

// copy replicates the members once. An urgent transfer does not wait for other jobs.
func (j *job) copy(ctx context.Context, members []member, urgent bool) outcome {
	c, p := j.copier, j.phaseOf(members)
	present, err := j.present(ctx, members, p)
	if err != nil {
		return j.failed(err)
	}
	if len(present) == 0 {
		return outcome{stopped: true} // the move has nothing to send
	}
	if !urgent {
		lane := c.newer
		if !j.whole {
			lane = c.first
		}
		select {
		case lane <- struct{}{}:
			defer func() { <-lane }()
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

// present returns the members that have data. Those that no Pod has used yet are left out. If any
// other is absent it fails, because replicating the rest would make the replicas inconsistent. The
// result is empty only for the final transfer of a move.
func (j *job) present(ctx context.Context, members []member, p phase) (present []replication.Member, err error) {
	c := j.copier
	for _, m := range members {
		// The volume may have moved here and still be a replica, if no Pod has used it since.
		if err := c.cfg.Volumes.Adopt(ctx, m.id, m.Generation, m.Aside); err != nil {
			return nil, err
		}
	}
	owned, listErr := c.cfg.Volumes.Owned()
	for _, m := range members {
		generation, here := owned[m.id]
		switch {
		case here && generation == m.Generation:
			present = append(present, replication.Member{ID: m.id, Generation: m.Generation})
		case here || listErr != nil:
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

// sendFinal sends what the last Pod has left, for a move.
func (j *job) sendFinal(ctx context.Context, present []replication.Member, p phase) outcome {
	c := j.copier
	reports, err := j.send(ctx, present, replication.Group{Await: func(ctx context.Context) error { return j.awaitEnd(ctx, p) }})
	if err != nil {
		return outcome{reports: reports, err: err, problem: explain(j.node, err)}
	}
	if used, err := c.used(ctx, j.ids...); err != nil || used {
		return j.failed(errors.Join(errUsed, err))
	}
	for _, m := range present {
		if err := c.cfg.Volumes.Moved(m.ID, m.Generation, reports[m.ID].Copy.At); err != nil {
			return j.failed(err)
		}
	}
	return outcome{reports: reports, stopped: true}
}

// used reports whether anything can still write to any of the volumes. A Pod that is deleted
// without a grace period leaves the log before its containers exit.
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
	// endMost is how long the other node waits for what the last Pod leaves. Then it is asked again.
	endMost = time.Minute
	// endLook is how often it is looked whether that has ended, if nothing tells so.
	endLook = 200 * time.Millisecond
)

// awaitEnd returns when no container has any of the moving volumes.
func (j *job) awaitEnd(ctx context.Context, p phase) error {
	ctx, cancel := context.WithTimeout(ctx, endMost)
	defer cancel()
	for {
		used, err := j.copier.used(ctx, j.ids...)
		if err == nil && !used {
			return nil
		}
		j.mu.Lock()
		now := j.phaseOf(j.members)
		j.mu.Unlock()
		if err != nil || now != p {
			return errors.Join(errUsed, err)
		}
		timer := time.NewTimer(endLook)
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
	watch := time.AfterFunc(stall, func() { cancel(errStalled) })
	defer watch.Stop()
	var conns []io.ReadWriteCloser
	defer func() {
		for _, conn := range conns {
			_ = conn.Close() // a second Close after Send has no effect
		}
	}()
	for _, m := range members {
		var images map[string]string
		var err error
		if g.Await == nil { // stopped Pods must not wait for images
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
		watch.Reset(stall)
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

// passes tells whether an error heals by itself as a rule: nodes restart, and hear of changes at
// different times.
func passes(err error) bool {
	for _, one := range []error{errAbsent, errUsed, replication.ErrBusy, replication.ErrOwned, replication.ErrGeneration} {
		if errors.Is(err, one) {
			return true
		}
	}
	if away(err) {
		return true
	}
	switch connect.CodeOf(err) {
	case connect.CodeCanceled, connect.CodeDeadlineExceeded, connect.CodeAborted, connect.CodeFailedPrecondition:
		return true
	}
	return false
}

// away tells whether a node has not answered itself.
func away(err error) bool {
	var told *connect.Error
	var broken net.Error
	return errors.As(err, &told) && (told.Code() == connect.CodeUnavailable || !told.IsRemote() && told.Code() == connect.CodeUnknown) || errors.As(err, &broken)
}

// maxProblem bounds what is told of a failure, in bytes.
const maxProblem = 300

// explain says in words why there is no copy on a node. The same failure has the same words, so
// that it is written down once.
func explain(node string, err error) string {
	switch {
	case errors.Is(err, replication.ErrFull):
		return "the disk of node " + node + " has no room for it"
	case errors.Is(err, replication.ErrFreeze):
		return fmt.Sprintf("its Pods would stand still for more than %s while the last changes are read; set the annotation %s on them, a command after which the files can be read while they run",
			replication.DefaultMaxFreeze, storage.AnnotationBeforeCopy)
	case errors.Is(err, errAbsent):
		return "its node has no data of it: no Pod has used it yet, or it is lost"
	case connect.CodeOf(err) == connect.CodeUnimplemented:
		return "node " + node + " has an older build, which keeps no copies: upgrade it"
	case away(err):
		return "node " + node + " cannot be reached"
	}
	text := err.Error()
	var told *connect.Error
	if errors.As(err, &told) {
		text = told.Message()
	}
	if len(text) > maxProblem {
		text = text[:maxProblem] + "…"
	}
	return strings.ToValidUTF8(text, "?") // protobuf refuses the whole report otherwise
}
