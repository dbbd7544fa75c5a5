package copy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/object/storage"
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

// copy makes the copy once. One that is urgent waits for no other.
func (j *job) copy(ctx context.Context, v storage.NodeVolume, urgent bool) outcome {
	c := j.copier
	last := j.moves(v) && v.Move.Stopping
	// It may have come here, and no Pod has used it since.
	if err := c.cfg.Volumes.Adopt(ctx, j.key.volume, v.Generation, v.Aside); err != nil {
		return j.failed(err)
	}
	owned, err := c.cfg.Volumes.Owned()
	generation, here := owned[j.key.volume]
	if last && !here && err == nil {
		if used, err := c.used(ctx, j.key.volume); err == nil && !used {
			return outcome{stopped: true} // no Pod has ever used it: there is nothing to send
		}
	}
	if !here || generation != v.Generation {
		return j.failed(errors.Join(errAbsent, err))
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
	began := time.Now()
	hook := false
	if !last {
		if hook, err = c.cfg.Pods.VolumeHook(ctx, j.key.volume, storage.AnnotationBeforeCopy); err != nil {
			return j.failed(fmt.Errorf("%s: %w", storage.AnnotationBeforeCopy, err))
		}
	}
	took := time.Since(began)
	o := j.send(ctx, v, last, !last)
	if errors.Is(o.err, replication.ErrFreeze) && hook {
		// The command has seen to it that the files can be read while the Pod runs.
		o = j.send(ctx, v, last, false)
	}
	if !last {
		began = time.Now()
		if _, err := c.cfg.Pods.VolumeHook(ctx, j.key.volume, storage.AnnotationAfterCopy); err != nil && o.err == nil {
			o.problem = fmt.Sprintf("%s: %v", storage.AnnotationAfterCopy, err) // the copy counts all the same
		}
		took += time.Since(began)
	}
	o.hooks = took
	if o.err == nil && last {
		if used, err := c.used(ctx, j.key.volume); err != nil || used {
			return j.failed(errors.Join(errUsed, err))
		}
		o.stopped = true
		if err := c.cfg.Volumes.Moved(j.key.volume, v.Generation, o.Copy.At); err != nil {
			return j.failed(err)
		}
	}
	return o
}

// used tells whether anything can still write to a volume. A Pod that was deleted without a grace
// period is forgotten before its containers have ended.
func (c *Copier) used(ctx context.Context, id string) (bool, error) {
	if used, err := c.cfg.Pods.VolumeUsed(ctx, id); err != nil || used {
		return true, err
	}
	return c.cfg.Volumes.Mounted(id)
}

const (
	// endMost is how long the other node waits for what the last Pod leaves. Then it is asked again.
	endMost = time.Minute
	// endLook is how often it is looked whether that has ended, if nothing tells so.
	endLook = 200 * time.Millisecond
)

// awaitEnd returns once no container has a volume that moves.
func (j *job) awaitEnd(ctx context.Context, v storage.NodeVolume) error {
	ctx, cancel := context.WithTimeout(ctx, endMost)
	defer cancel()
	for {
		used, err := j.copier.used(ctx, j.key.volume)
		if err == nil && !used {
			return nil
		}
		j.mu.Lock()
		now := j.wanted
		j.mu.Unlock()
		if err != nil || !j.moves(now) || !now.Move.Since.Equal(v.Move.Since) {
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

// send has the other node take a copy.
func (j *job) send(ctx context.Context, v storage.NodeVolume, last, freeze bool) outcome { //nolint:revive // they are facts of one call
	c := j.copier
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watch := time.AfterFunc(stall, func() { cancel(errStalled) })
	defer watch.Stop()
	var images map[string]string
	if !last { // the Pods that have stopped wait for nothing else
		var err error
		if images, err = c.cfg.Pods.VolumeImages(j.key.volume); err != nil {
			return j.failed(err)
		}
	}
	conn, err := c.cfg.Connect(ctx, j.key.node, j.key.volume, v.Generation, images)
	if err != nil {
		return j.failed(err)
	}
	defer conn.Close()
	src := replication.Source{ID: j.key.volume, Generation: v.Generation, Rate: c.cfg.Rate, Progress: func(p replication.Progress) {
		watch.Reset(stall)
		j.setProgress(p)
	}}
	if last {
		src.Await, src.Rate = func(ctx context.Context) error { return j.awaitEnd(ctx, v) }, 0 // its Pods wait
	}
	if freeze {
		src.Freeze = func(ctx context.Context, work func(context.Context) error) error {
			return c.cfg.Pods.FreezeVolume(ctx, j.key.volume, replication.DefaultMaxFreeze, work)
		}
	}
	report, err := c.cfg.Copies.Send(ctx, conn, src)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errStalled) {
		err = cause
	}
	if err != nil {
		o := j.failed(err)
		o.Report = report
		return o
	}
	return outcome{Report: report}
}

func (j *job) failed(err error) outcome { return outcome{err: err, problem: explain(j.key.node, err)} }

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
