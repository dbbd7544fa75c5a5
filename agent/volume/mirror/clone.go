package mirror

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

const (
	// cloneReportInterval is how often the progress of a clone is measured.
	cloneReportInterval = 500 * time.Millisecond
	// cloneStopTimeout is how long the mirror process may take to abandon a clone.
	cloneStopTimeout = time.Minute
)

// The stages of a clone's snapshot before and after those of any joint cut. No hook runs until all nodes
// are ready, and no data is copied until all have the snapshot.
const (
	stageReady storage.CutStage = "checked"
	stageHeld  storage.CutStage = "cut"
)

// A Stager stores the images of volumes that have no record yet. volume.Store implements it.
type Stager interface {
	Stage(id string, create func(image string) error) error
	DropStaged(id string) error
	Staged() ([]string, error)
}

// A clone is one call to CloneVolumes.
type clone struct {
	*backup

	report      func(context.Context, *skeinv1.CloneVolumesResponse) error
	sizes       map[string]int64 // the estimated bytes to copy, by source
	done, total int64            // done counts only complete volumes
	notices     []string         // about damaged data
}

// CloneVolumes takes a snapshot of volumes at the same instant as other nodes, and copies its blocks into
// staged images. After an error, it leaves none. See ProjectCopyPeerService.
func (s *Supervisor) CloneVolumes(
	ctx context.Context, volumes []*skeinv1.VolumeClone, report func(context.Context, *skeinv1.CloneVolumesResponse) error,
) (*skeinv1.CloneResult, error) {
	var sources []string
	for _, v := range volumes {
		sources = append(sources, v.GetSource())
	}
	slices.Sort(sources)
	sources = slices.Compact(sources)

	b := s.startBackup(sources)
	if b == nil {
		return s.refuseClone(sources, "a volume is not mounted on this node, or does not support snapshots"), nil
	}
	defer b.finish()

	// An image includes deleted data that snapshots keep from being trimmed, so its files may still fit.
	c := &clone{backup: b, report: report}
	fits, err := c.measure(volumes)
	if err != nil {
		return nil, err
	}
	if !fits {
		return s.refuseClone(sources, "the disk has no room for the images"), nil
	}
	if err := c.join(ctx, stageReady, joinTimeout); err != nil {
		return nil, err
	}

	result := &skeinv1.CloneResult{}
	hooks, err := freeze.Run(ctx, s.cfg.Hooks(), sources, func(replication.Freezer) error { return c.hold(ctx) })
	if hooks.AfterErr != nil {
		s.log.Warn("hook failed after the snapshot for a preview", "volumes", sources, "err", hooks.AfterErr)
		result.Notices = append(result.Notices, "a hook of the source has failed: "+hooks.AfterErr.Error())
	}
	if err != nil {
		return nil, fmt.Errorf("take a snapshot: %w", err)
	}

	for i, v := range volumes {
		cloned, err := c.stage(ctx, v)
		if err != nil {
			return nil, errors.Join(err, s.dropStaged(volumes[:i]))
		}
		result.Volumes = append(result.Volumes, cloned)
	}
	result.Notices = append(result.Notices, c.notices...)
	return result, nil
}

// refuseClone logs the reason, and returns the result that makes the leader copy files instead.
func (s *Supervisor) refuseClone(sources []string, reason string) *skeinv1.CloneResult {
	s.log.Info("cannot copy the blocks of volumes for a preview", "volumes", sources, "reason", reason)
	return &skeinv1.CloneResult{Unsupported: true}
}

func (s *Supervisor) dropStaged(volumes []*skeinv1.VolumeClone) error {
	var errs []error
	for _, v := range volumes {
		errs = append(errs, s.cfg.Stager.DropStaged(v.GetVolume()))
	}
	return errors.Join(errs...)
}

// measure sets c.sizes and c.total, and reports whether the disk has room for the images.
func (c *clone) measure(volumes []*skeinv1.VolumeClone) (fits bool, err error) {
	c.sizes = map[string]int64{}
	for _, m := range c.mounts {
		c.sizes[m.id], err = blockdev.DataSize(filepath.Join(c.supervisor.copyDir(m.id), mirror.ImageFile))
		if err != nil {
			return false, err
		}
	}
	for _, v := range volumes {
		c.total += c.sizes[v.GetSource()]
	}

	room, err := mirror.RoomForPreviews(mirror.Dir(c.supervisor.cfg.Images))
	return c.total+storage.ThinOverhead <= room, err
}

// join waits until all nodes have reached a stage.
func (c *clone) join(ctx context.Context, stage storage.CutStage, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	if err := c.report(ctx, &skeinv1.CloneVolumesResponse{Stage: string(stage)}); err != nil {
		return fmt.Errorf("wait until the other nodes have %s their volumes: %w", stage, err)
	}
	return nil
}

// hold takes the snapshot, in the steps of takeJointSnapshot.
func (c *clone) hold(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, holdTimeout, errHoldTimeout)
	defer cancel()

	if err := c.join(ctx, storage.CutPrepared, joinTimeout); err != nil {
		return err
	}
	if err := c.awaitPrepared(ctx); err != nil {
		return err
	}

	cut := process.Cut{ID: c.request.ID, Devices: c.request.Devices}
	if err := c.supervisor.pauseJointly(ctx, cut, c.join); err != nil {
		return err
	}

	c.request.Paused = true
	if _, err := c.client.ask(ctx, process.Request{Hold: &c.request}); err != nil {
		return err
	}
	return c.join(ctx, stageHeld, joinTimeout)
}

// stage creates the image of one new volume.
func (c *clone) stage(ctx context.Context, v *skeinv1.VolumeClone) (cloned *skeinv1.ClonedVolume, err error) {
	err = c.supervisor.cfg.Stager.Stage(v.GetVolume(), func(image string) error {
		damaged, err := c.copyBlocks(ctx, v.GetSource(), filepath.Dir(image))
		if err != nil {
			return err
		}

		cloned, err = detachFromSource(ctx, image, v.GetVolume())
		if err != nil {
			return explainByDamage(err, damaged)
		}
		c.noteDamage(v.GetSource(), c.supervisor.locateOrWarn(ctx, image, damaged))
		return nil
	})

	c.done += c.sizes[v.GetSource()]
	return cloned, err
}

// noteDamage adds a notice if the copy of a source has damaged data. It is the only sign of that, because
// the new volume computes its own checksums.
func (c *clone) noteDamage(source string, report damage.Report) {
	if !report.AffectsData() {
		return
	}

	c.supervisor.mu.Lock()
	claim := c.supervisor.assigned[source].Claim
	c.supervisor.mu.Unlock()
	c.notices = append(c.notices, "the source "+claim+" was copied with "+report.Detail())
}

// copyBlocks has the mirror process write an image in dir, and reports the progress. damaged is described
// at process.Event.
func (c *clone) copyBlocks(ctx context.Context, source, dir string) (damaged []int64, err error) {
	var answer process.Event // valid once copied has received
	copied := make(chan error, 1)
	go func() { // ends with the connection at the latest
		request := &process.Clone{Snapshot: process.SnapshotRef{Volume: source, ID: c.request.ID}, Dir: dir}
		var err error
		answer, err = c.client.ask(context.WithoutCancel(ctx), process.Request{Clone: request})
		copied <- err
	}()

	ticker := time.NewTicker(cloneReportInterval)
	defer ticker.Stop()

	for err == nil {
		select {
		case err := <-copied:
			return answer.Damaged, err
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-ticker.C:
			written, _ := mirror.Dir(dir).Allocated() // the file may not exist yet
			err = c.report(ctx, &skeinv1.CloneVolumesResponse{DoneBytes: c.done + min(written, c.sizes[source]), TotalBytes: c.total})
		}
	}

	// The directory is about to be removed, and the process must not create it again.
	c.release()
	select {
	case <-copied: //nolint:errcheck // it is only a consequence of err
	case <-time.After(cloneStopTimeout):
	}
	return nil, err
}

// detachFromSource replays the journal of a copied image, gives it the identity of a new volume, and
// discards its free blocks.
func detachFromSource(ctx context.Context, image, id string) (*skeinv1.ClonedVolume, error) {
	info, err := os.Stat(image)
	if err != nil {
		return nil, err
	}
	groups, err := blockdev.GroupsWithData(image)
	if err != nil {
		return nil, err
	}

	cloned := &skeinv1.ClonedVolume{DeviceBytes: info.Size()}
	err = blockdev.EditImage(ctx, image, func(root blockdev.Mount) error {
		if err := volume.SetIdentity(string(root), id); err != nil {
			return err
		}

		err := root.Trim(ctx, groups, minThinRun)
		if err != nil && !errors.Is(err, errors.ErrUnsupported) { // the node's file system may lack holes
			return err
		}

		cloned.UsedBytes, _, _, err = root.Usage()
		return err
	})
	if err != nil {
		return nil, err
	}
	return cloned, blockdev.RenewUUID(image)
}
