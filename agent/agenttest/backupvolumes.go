package agenttest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/agent/volume/backup"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/runtime/volume/replication"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

// A model volume is backed up as a directory with two files.
const (
	writesFile = "writes" // volumetest.Data as JSON
	// staticFile never changes, so restoring a backup requires a pack of an earlier one. The file is
	// incompressible, and large enough that this pack is worth keeping.
	staticFile = "static"
)

func staticData() []byte {
	data := make([]byte, 8<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // never fails
	return data
}

// backupVolumes implements backup.Volumes for model volumes.
type backupVolumes struct {
	disk    *volumetest.Replicator
	pods    func() freeze.Pods
	ledger  *ledger
	scratch string // the parent of temporary directories
}

func (v *backupVolumes) Snapshot(ctx context.Context, members []replication.Member, use func(context.Context, []backup.Snapshot) error) error {
	var ids []string
	for _, m := range members {
		ids = append(ids, m.ID)
	}
	var data []volumetest.Data
	var at time.Time
	if _, err := freeze.Run(ctx, v.pods(), ids, func(freezer replication.Freezer) (err error) {
		data, at, err = v.disk.Snapshot(ctx, replication.Group{Members: members, Freeze: freezer})
		return err
	}); err != nil {
		return err
	}
	return v.inTempDir(func(root string) error {
		var moments []backup.Snapshot
		for i, id := range ids {
			v.ledger.addSnapshot(id, at, data[i])
			dir := filepath.Join(root, id)
			if err := writeVolume(dir, data[i], at); err != nil {
				return err
			}
			moments = append(moments, backup.Snapshot{Dir: dir, At: at})
		}
		return use(ctx, moments)
	})
}

// Capture reads directories that have the content of a Snapshot.
func (v *backupVolumes) Capture(
	ctx context.Context, members []replication.Member, dst []replication.Destination,
) (capture *replication.Capture, at time.Time, err error) {
	err = v.Snapshot(ctx, members, func(ctx context.Context, snapshots []backup.Snapshot) error {
		at = snapshots[0].At
		return v.inTempDir(func(root string) error {
			for i, m := range members {
				if err := moveToStore(snapshots[i].Dir, root, m); err != nil {
					return err
				}
			}

			capture, err = replication.Open(root).Capture(ctx, members, dst)
			if err != nil {
				return err
			}
			_, err = capture.Finish(ctx, func(ctx context.Context, read func(context.Context) error) error { return read(ctx) })
			return err
		})
	})
	return capture, at, err
}

// moveToStore makes dir the data of a volume in the replication.Store at root.
func moveToStore(dir, root string, m replication.Member) error {
	volume := filepath.Join(root, m.ID)
	identity := fmt.Appendf(nil, `{"id": %q, "generation": %d}`, m.ID, m.Generation)
	return errors.Join(
		os.Mkdir(volume, 0o700),
		os.WriteFile(filepath.Join(volume, "volume.json"), identity, 0o600),
		os.Rename(dir, filepath.Join(volume, "data")),
	)
}

// Replicas fails. It is not needed, because the model's disks always have room for a snapshot.
func (*backupVolumes) Replicas(context.Context, []replication.Member, func(context.Context, []backup.Snapshot) error) error {
	return errors.ErrUnsupported
}

// Quarantined fails, because the model keeps no data on a volume's earlier owners.
func (*backupVolumes) Quarantined(context.Context, string, string, func(context.Context, backup.Snapshot) error) error {
	return errors.ErrUnsupported
}

func (v *backupVolumes) Fill(id string, fill func(dir string, room int64) error) error {
	return v.inTempDir(func(dir string) error {
		if err := fill(dir, 1<<30); err != nil {
			return err
		}
		data, err := readVolume(dir)
		if err == nil {
			v.disk.Restore(id, data)
		}
		return err
	})
}

func (v *backupVolumes) inTempDir(use func(dir string) error) error {
	dir, err := os.MkdirTemp(v.scratch, "backup-")
	if err != nil {
		return err
	}
	return errors.Join(use(dir), os.RemoveAll(dir))
}

func writeVolume(dir string, data volumetest.Data, at time.Time) error {
	write := func(name string, body []byte, modified time.Time) error {
		path := filepath.Join(dir, name)
		return errors.Join(os.WriteFile(path, body, 0o600), os.Chtimes(path, modified, modified))
	}
	body, err := json.Marshal(data)
	return errors.Join(err, os.Mkdir(dir, 0o700), write(writesFile, body, at), write(staticFile, staticData(), time.Unix(1, 0)))
}

func readVolume(dir string) (data volumetest.Data, err error) {
	static, err := os.ReadFile(filepath.Join(dir, staticFile))
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(static, staticData()) {
		return nil, errors.New("the static file has changed")
	}
	body, err := os.ReadFile(filepath.Join(dir, writesFile))
	if err == nil {
		err = json.Unmarshal(body, &data)
	}
	return data, err
}
