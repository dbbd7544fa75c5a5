package mirror

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/atomicfile"
	"github.com/skein-dev/skein/runtime/volume"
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

// A conversion is this node's part of one storage.NodeConversion.
type conversion struct {
	*Supervisor
	id     string
	since  time.Time
	cancel context.CancelFunc
	done   chan struct{}

	progress storage.ConversionProgress // guarded by the Supervisor's mutex
}

// syncConversions starts and cancels conversions to match the assignment.
func (s *Supervisor) syncConversions(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, c := range s.conversions {
		if c.since.Equal(s.assigned[id].Conversion.Since) {
			continue
		}
		c.cancel()
		select {
		case <-c.done:
			delete(s.conversions, id)
		default: // it wakes the Supervisor when it ends
		}
	}
	for id, entry := range s.assigned {
		if since := entry.Conversion.Since; !since.IsZero() && entry.Record.PrimaryNode() == s.cfg.Name && s.conversions[id] == nil {
			s.conversions[id] = s.startConversion(ctx, id, since)
		}
	}
}

func (s *Supervisor) startConversion(ctx context.Context, id string, since time.Time) *conversion {
	ctx, cancel := context.WithCancel(ctx)
	c := &conversion{Supervisor: s, id: id, since: since, cancel: cancel, done: make(chan struct{}), progress: storage.ConversionProgress{Since: since}}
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
		full := errors.Is(err, volume.ErrNoSpace)
		result := storage.ConversionProgress{Since: c.since, Percent: 100, Ready: true, Done: true}
		if err != nil {
			result = storage.ConversionProgress{Since: c.since, Problem: err.Error(), Full: full}
		}
		c.update(func(p *storage.ConversionProgress) { *p = result })
		delay := convertRetry
		if full {
			delay = convertRetryFull
		}
		if err == nil || !sleep(ctx, delay) {
			return
		}
	}
}

func (c *conversion) update(change func(*storage.ConversionProgress)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.progress
	change(&c.progress)
	if c.progress != before {
		c.report.Notify()
	}
}

var errCanceled = errors.New("the conversion was canceled")

// entry returns the volume's assignment, as long as it still has this conversion.
func (c *conversion) entry() (storage.NodeMirror, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if entry := c.assigned[c.id]; entry.Conversion.Since.Equal(c.since) {
		return entry, nil
	}
	return storage.NodeMirror{}, errCanceled
}

func (c *conversion) attempt(ctx context.Context) error {
	entry, err := c.entry()
	if err != nil {
		return err
	}
	request := entry.Conversion
	dir, err := c.open(ctx, entry)
	if err != nil {
		return err
	}
	job := volume.Conversion{ID: c.id, Mount: dir, Await: c.awaitPods, Progress: func(percent int32) {
		c.update(func(p *storage.ConversionProgress) {
			p.Percent = percent / 10 * 10
			if percent > 0 {
				p.Problem = ""
				p.Full = false
			}
		})
	}}
	if request.To == storage.ToDirectory {
		return c.cfg.Converter.ToDirectory(ctx, job)
	}
	old := volume.KeepOld
	if request.Restored {
		old = volume.DropOld
	}
	if err := c.cfg.Converter.ToMirrored(ctx, job, volume.Persistent{ID: c.id, Generation: request.Generation, Quarantined: request.Quarantined}, old); err != nil {
		return err
	}
	if !blockdev.Mount(dir).Exists() {
		return errors.New("the mirrored volume was unmounted")
	}
	images := filepath.Join(c.cfg.Images, c.id)
	if err := os.Remove(filepath.Join(images, incompleteFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.SyncDir(images)
}

// open returns the mount of the mirrored volume. It formats a new one.
func (c *conversion) open(ctx context.Context, entry storage.NodeMirror) (dir string, err error) {
	_, status, err := c.lookUp(c.id)
	if err != nil {
		return "", err
	}
	if status.Record.Primary != entry.Record.Primary {
		return "", errors.New("the copy from an earlier conversion is still running")
	}
	v := volume.Persistent{ID: c.id}
	if !status.Record.Formatted && entry.Conversion.To == storage.ToMirrored {
		if err := os.WriteFile(filepath.Join(c.cfg.Images, c.id, incompleteFile), nil, 0o600); err != nil {
			return "", err
		}
		if err := c.Create(ctx, v, func(string) error { return nil }); err != nil {
			return "", err
		}
	}
	return c.Attach(ctx, v)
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
			if used, err := c.cfg.Pods.VolumeUsed(ctx, c.id); err != nil || !used {
				return entry.Conversion.Generation, err
			}
		}
		if !sleep(ctx, releasePoll) {
			return 0, context.Cause(ctx)
		}
	}
}
