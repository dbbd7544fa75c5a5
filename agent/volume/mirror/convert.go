package mirror

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/internal/storage/damage"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// A Converter copies data between directories and mirrored volumes. volume.Store implements it.
type Converter interface {
	ToMirrored(ctx context.Context, c volume.Conversion, v volume.Persistent, old volume.OldData) error
	ToDirectory(ctx context.Context, c volume.Conversion) error
}

// incompleteFile marks a primary's copy whose conversion has not been reported as done. No Pod has
// used such a copy, so it need not be retired.
const incompleteFile = "incomplete"

// The delays before a conversion is tried again.
const (
	convertRetry     = 500 * time.Millisecond
	convertRetryFull = time.Minute
)

// percentStep is the resolution of a conversion's progress. Each change causes a report.
const percentStep = 10

var errCanceled = errors.New("the conversion was canceled")

// A conversion is this node's part of one storage.NodeConversion.
type conversion struct {
	supervisor *Supervisor
	id         string
	since      time.Time // distinguishes conversions of the same volume
	cancel     context.CancelFunc
	done       chan struct{} // closed when run has returned

	verified bool // verify has succeeded; only run uses it

	progress storage.ConversionProgress // guarded by supervisor.mu
}

// syncConversions starts and cancels conversions to match the assignment. A volume's next conversion
// starts only after the previous one has ended.
func (s *Supervisor) syncConversions(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for id, conversion := range s.conversions {
		if conversion.since.Equal(s.assigned[id].Conversion.Since) {
			continue
		}

		conversion.cancel()
		select {
		case <-conversion.done:
			delete(s.conversions, id)
		default: // it wakes the Supervisor when it ends
		}
	}

	for id, entry := range s.assigned {
		since := entry.Conversion.Since
		requested := !since.IsZero() && entry.Record.PrimaryNode() == s.cfg.Name
		if requested && s.conversions[id] == nil {
			s.conversions[id] = s.startConversion(ctx, id, since)
		}
	}
}

func (s *Supervisor) startConversion(ctx context.Context, id string, since time.Time) *conversion {
	ctx, cancel := context.WithCancel(ctx)
	c := &conversion{
		supervisor: s,
		id:         id,
		since:      since,
		cancel:     cancel,
		done:       make(chan struct{}),
		progress:   storage.ConversionProgress{Since: since},
	}

	go func() { // not awaited: it may be blocked on the volume when the agent stops
		defer s.wake.Notify()
		defer close(c.done)
		c.run(ctx)
	}()
	return c
}

// run converts the volume, and tries again until it succeeds or the leader cancels the conversion.
func (c *conversion) run(ctx context.Context) {
	for {
		err := c.attempt(ctx)
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			c.setProgress(storage.ConversionProgress{Since: c.since, Percent: 100, Ready: true, Done: true})
			return
		}

		full := errors.Is(err, volume.ErrNoSpace)
		c.setProgress(storage.ConversionProgress{Since: c.since, Problem: err.Error(), Full: full})

		delay := convertRetry
		if full {
			delay = convertRetryFull
		}
		if !sleep(ctx, delay) {
			return
		}
	}
}

// update modifies the progress, and reports it to the leader if it has changed.
func (c *conversion) update(change func(*storage.ConversionProgress)) {
	c.supervisor.mu.Lock()
	defer c.supervisor.mu.Unlock()

	before := c.progress
	change(&c.progress)
	if c.progress != before {
		c.supervisor.report.Notify()
	}
}

func (c *conversion) setProgress(progress storage.ConversionProgress) {
	c.update(func(p *storage.ConversionProgress) { *p = progress })
}

// setPercent records the progress of an attempt. Any progress clears the previous attempt's problem.
func (c *conversion) setPercent(percent int32) {
	c.update(func(p *storage.ConversionProgress) {
		p.Percent = percent / percentStep * percentStep
		if percent > 0 {
			p.Problem = ""
			p.Full = false
		}
	})
}

// entry returns the volume's assignment, as long as it still has this conversion.
func (c *conversion) entry() (storage.NodeMirror, error) {
	c.supervisor.mu.Lock()
	defer c.supervisor.mu.Unlock()

	entry := c.supervisor.assigned[c.id]
	if !entry.Conversion.Since.Equal(c.since) {
		return storage.NodeMirror{}, errCanceled
	}
	return entry, nil
}

func (c *conversion) attempt(ctx context.Context) error {
	entry, err := c.entry()
	if err != nil {
		return err
	}
	if entry.Conversion.To == storage.ToDirectory && !c.verified {
		if err := c.verify(ctx); err != nil {
			return err
		}
		c.verified = true
	}

	dir, err := c.open(ctx, entry)
	if err != nil {
		return err
	}

	job := volume.Conversion{ID: c.id, Mount: dir, Await: c.awaitPods, Progress: c.setPercent}
	if entry.Conversion.To == storage.ToDirectory {
		return c.supervisor.cfg.Converter.ToDirectory(ctx, job)
	}

	if entry.Record.Thin {
		job.CheckRoom = func(data int64) error { return c.supervisor.checkRoom(c.id, data) }
	}
	return c.toMirrored(ctx, job, entry.Conversion)
}

// verify reads the volume's files as a backup does, which repairs them if another copy can. The copy
// itself reads like a Pod, and a directory has no checksums that could reveal damage later.
func (c *conversion) verify(ctx context.Context) error {
	if _, _, err := c.supervisor.lookUp(c.id); err != nil {
		return err
	}

	var found damage.Report
	err := c.supervisor.ReadGroup(ctx, []string{c.id}, func(views []View) error {
		_, err := archive.Pack(ctx, io.Discard, views[0].Dir, archive.About{Moment: views[0].At})
		if err != nil {
			return err
		}
		found, err = views[0].Damage(ctx)
		return err
	})
	if errors.Is(err, ErrNoSnapshot) { // the leader still refuses the damage that is known
		c.supervisor.log.Warn("cannot verify a volume before its conversion", "volume", c.id, "err", err)
		return nil
	}
	if err == nil && found.AffectsData() {
		return errors.New("the volume has " + found.Summary())
	}
	return err
}

// toMirrored copies a directory into the mirrored volume, and then durably removes incompleteFile.
func (c *conversion) toMirrored(ctx context.Context, job volume.Conversion, request storage.NodeConversion) error {
	source := volume.Persistent{ID: c.id, Generation: request.Generation, Quarantined: request.Quarantined}
	old := volume.KeepOld
	if request.Restored {
		old = volume.DropOld
	}
	if err := c.supervisor.cfg.Converter.ToMirrored(ctx, job, source, old); err != nil {
		return err
	}
	if !blockdev.Mount(job.Mount).Exists() {
		return errors.New("the mirrored volume was unmounted")
	}

	copyDir := c.supervisor.copyDir(c.id)
	err := os.Remove(filepath.Join(copyDir, incompleteFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.SyncDir(copyDir)
}

// open returns the directory at which the mirrored volume is mounted. It formats a new volume.
func (c *conversion) open(ctx context.Context, entry storage.NodeMirror) (string, error) {
	_, status, err := c.supervisor.lookUp(c.id)
	if err != nil {
		return "", err
	}
	if status.Record.Primary != entry.Record.Primary {
		return "", errors.New("the copy from an earlier conversion is still running")
	}

	vol := volume.Persistent{ID: c.id}
	if !status.Record.Formatted && entry.Conversion.To == storage.ToMirrored {
		marker := filepath.Join(c.supervisor.copyDir(c.id), incompleteFile)
		if err := os.WriteFile(marker, nil, 0o600); err != nil {
			return "", err
		}

		leaveEmpty := func(string) error { return nil }
		if err := c.supervisor.Create(ctx, vol, leaveEmpty); err != nil {
			return "", err
		}
	}
	return c.supervisor.Attach(ctx, vol)
}

// awaitPods reports that the Pods can stop, and waits until they have.
func (c *conversion) awaitPods(ctx context.Context) (generation int64, err error) {
	c.update(func(p *storage.ConversionProgress) { p.Ready = true })

	for {
		entry, err := c.entry()
		if err != nil {
			return 0, err
		}

		if entry.Conversion.Stopping {
			used, err := c.supervisor.cfg.Pods.VolumeUsed(ctx, c.id)
			if err != nil || !used {
				return entry.Conversion.Generation, err
			}
		}

		if !sleep(ctx, releasePoll) {
			return 0, context.Cause(ctx)
		}
	}
}
