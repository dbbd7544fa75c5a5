package copy

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

const (
	// stallTimeout is how long a transfer may make no progress before it is aborted. The timeout is
	// long because the receiver may have a lot of data to write to disk.
	stallTimeout = 15 * time.Minute
	// exitTimeout is how long the receiver waits for the last Pod to exit. After that, the transfer
	// is retried.
	exitTimeout = time.Minute
	// exitPollInterval is how often to check whether the last Pod has exited, in case no signal
	// arrives.
	exitPollInterval = 200 * time.Millisecond
)

// copy replicates the members once. An urgent transfer does not wait for other jobs.
func (j *job) copy(ctx context.Context, members []member, urgent bool) outcome {
	move := j.phaseOf(members)
	present, err := j.copier.presentMembers(ctx, members, move)
	if err != nil {
		return j.failed(err)
	}
	if len(present) == 0 {
		return outcome{stopped: true} // the move has nothing to send
	}

	if !urgent {
		sem := j.copier.incrementalSem
		if !j.completed {
			sem = j.copier.initialSem
		}

		select {
		case sem <- struct{}{}:
			defer func() { <-sem }()
		case <-ctx.Done():
			return j.failed(ctx.Err())
		}
	}

	j.setProgress(replication.Progress{})
	if move.stopping {
		return j.sendFinal(ctx, present, move)
	}
	return j.sendLive(ctx, present)
}

// presentMembers returns the members that have data. It omits members that no Pod has used yet. It
// fails if any other member is absent, because replicating the rest would make the replicas
// inconsistent. The result is empty only for the final transfer of a move.
func (c *Copier) presentMembers(ctx context.Context, members []member, move phase) ([]replication.Member, error) {
	for _, m := range members {
		// If the volume has moved here and no Pod has used it since, its data is still stored as a
		// replica.
		if err := c.cfg.Volumes.Adopt(ctx, m.id, m.volume.Generation, m.volume.Quarantined); err != nil {
			return nil, err
		}
	}

	// An error in the listing matters only if a member is not in it.
	owned, listErr := c.cfg.Volumes.Owned()

	var present []replication.Member
	for _, m := range members {
		generation, onDisk := owned[m.id]
		if onDisk && generation == m.volume.Generation {
			present = append(present, replication.Member{ID: m.id, Generation: generation})
			continue
		}
		if onDisk || listErr != nil {
			return nil, errors.Join(errAbsent, listErr)
		}

		if move.stopping {
			// The leader completes the move only if the volume is known to be new.
			if err := c.checkUnused(ctx, m.id); err != nil {
				return nil, err
			}
		} else if !m.volume.New {
			return nil, errAbsent
		}
	}

	if len(present) == 0 && !move.stopping {
		return nil, errAbsent
	}
	return present, nil
}

// sendLive performs a transfer while the Pods may be running. It runs their hooks and freezes them.
func (j *job) sendLive(ctx context.Context, present []replication.Member) outcome {
	var reports map[string]replication.Report
	send := func(freezer replication.Freezer) error {
		var err error
		reports, err = j.send(ctx, present, replication.Group{Freeze: freezer, Rate: j.copier.cfg.Rate})
		return err
	}
	hooks, err := freeze.Run(ctx, j.copier.cfg.Pods, j.ids, send)

	result := outcome{reports: reports, err: err, hooks: hooks.Took, unfrozen: hooks.Unfrozen}
	if err != nil {
		result.problem = explain(j.node, err)
	} else if hooks.AfterErr != nil {
		result.problem = hooks.AfterErr.Error() // the replicas are valid
	}
	return result
}

// sendFinal performs the final transfer of a move. It sends the data as it is after the last Pod
// has exited.
func (j *job) sendFinal(ctx context.Context, present []replication.Member, move phase) outcome {
	awaitExit := func(ctx context.Context) error { return j.awaitExit(ctx, move) }
	reports, err := j.send(ctx, present, replication.Group{Await: awaitExit})
	if err != nil {
		return outcome{reports: reports, err: err, problem: explain(j.node, err)}
	}

	if err := j.copier.checkUnused(ctx, j.ids...); err != nil {
		return j.failed(err)
	}

	for _, m := range present {
		if err := j.copier.cfg.Volumes.Moved(m.ID, m.Generation, reports[m.ID].Replica.At); err != nil {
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

// checkUnused returns errUsed unless it is certain that nothing can write to the volumes.
func (c *Copier) checkUnused(ctx context.Context, ids ...string) error {
	used, err := c.used(ctx, ids...)
	if err != nil || used {
		return errors.Join(errUsed, err)
	}
	return nil
}

// awaitExit waits until no container uses any of the moving volumes. It fails if the move changes
// or is canceled in the meantime.
func (j *job) awaitExit(ctx context.Context, move phase) error {
	ctx, cancel := context.WithTimeout(ctx, exitTimeout)
	defer cancel()

	for {
		used, err := j.copier.used(ctx, j.ids...)
		if err == nil && !used {
			return nil
		}
		if err != nil || j.currentPhase() != move {
			return errors.Join(errUsed, err)
		}

		select {
		case <-ctx.Done():
			return errUsed
		case <-j.freed.C():
		case <-time.After(exitPollInterval):
		}
	}
}

// send connects to the target node once per member, and replicates the members with the options in
// group. It returns the reports by volume ID, and may return some together with an error.
func (j *job) send(
	ctx context.Context, members []replication.Member, group replication.Group,
) (map[string]replication.Report, error) {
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
	final := group.Await != nil
	for _, m := range members {
		conn, err := j.connect(ctx, m, final)
		if err != nil {
			return nil, err
		}
		conns = append(conns, conn)
	}

	group.Members = members
	group.Progress = func(progress replication.Progress) {
		watchdog.Reset(stallTimeout)
		j.setProgress(progress)
	}
	reports, err := j.copier.cfg.Copies.Send(ctx, conns, group)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errStalled) {
		err = cause
	}

	byVolume := map[string]replication.Report{}
	for i, report := range reports {
		byVolume[members[i].ID] = report
	}
	return byVolume, err
}

// connect opens the connection for one volume. A final transfer names no images, so that stopped
// Pods do not wait for pulls.
func (j *job) connect(ctx context.Context, volume replication.Member, final bool) (io.ReadWriteCloser, error) {
	var images map[string]string
	if !final {
		var err error
		images, err = j.copier.cfg.Pods.VolumeImages(volume.ID)
		if err != nil {
			return nil, err
		}
	}

	return j.copier.cfg.Connect(ctx, j.node, volume.ID, volume.Generation, images)
}

func (j *job) failed(err error) outcome {
	return outcome{err: err, problem: explain(j.node, err)}
}
