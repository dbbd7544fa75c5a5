package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/backup"
	"github.com/skein-dev/skein/agent/volume/freeze"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// volumeBackups returns the component that backs up and restores this node's volumes.
func (a *Agent) volumeBackups() backend.Backups {
	cfg := backup.Config{
		Dir: filepath.Join(a.cfg.DataDir, "backups"), Transport: a.cfg.Host.Buckets, Now: a.cfg.Host.Now, Logger: a.log,
		Compatible: func() bool { return a.format.Writes() < storage.FormatVolumeState },
	}
	store, onDisk := a.volumes.(*volume.Store)
	if !onDisk {
		cfg.Volumes = a.cfg.Host.BackupVolumes(func() freeze.Pods { return a.node })
		return backup.New(cfg)
	}
	if err := store.DropUnfilled(); err != nil {
		a.log.Warn("cannot remove a partly restored volume", "err", err)
	}
	cfg.Volumes = &savedVolumes{agent: a, store: store, local: store.Copies.Local(), reserved: map[string]chan struct{}{}}
	backups := backup.New(cfg)
	kept, err := volume.Kept(filepath.Join(a.cfg.DataDir, VolumesDir))
	if err == nil {
		err = backups.Forget(func(id string) bool { return slices.Contains(kept, id) })
	}
	if err != nil {
		a.log.Warn("cannot remove the backup indexes of deleted volumes", "err", err)
	}
	return backups
}

// dueBackups runs the backups and verifications that the leader schedules.
type dueBackups struct{ agent *Agent }

func (d dueBackups) RunBackup(ctx context.Context, node string, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	out, err := d.agent.api.StoreVolume(ctx, node, req)
	return out, d.describe(ctx, err)
}

func (d dueBackups) VerifyBackup(ctx context.Context, namespace, claim string) (*skeinv1.VerifyBackupResponse, error) {
	out, err := d.agent.api.VerifyClaim(ctx, &skeinv1.VerifyBackupStart{Namespace: namespace, Claim: claim})
	return out, d.describe(ctx, err)
}

// describe turns an error into a message for users that includes its hint.
func (d dueBackups) describe(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	text := d.agent.api.ErrorText(ctx, err)
	if remedy := d.remedy(ctx, err); remedy != "" {
		text += "; " + remedy
	}
	return errors.New(text)
}

// remedy is what this node, or the other, says to do about an error.
func (d dueBackups) remedy(ctx context.Context, err error) string {
	var remote *connect.Error
	if !errors.As(err, &remote) {
		_, _, info := d.agent.api.Explain(ctx, err)
		return info.GetHint()
	}
	for _, detail := range remote.Details() {
		message, err := connectproto.UnmarshalErrorDetail(detail)
		if info, is := message.(*skeinv1.ErrorInfo); err == nil && is {
			return info.GetHint()
		}
	}
	return ""
}

// savedVolumes are the volumes of this machine for those who save them.
type savedVolumes struct {
	agent *Agent
	store *volume.Store
	local *replication.Store

	mu       sync.Mutex
	reserved map[string]chan struct{} // by volume; closed when its backup ends
}

// Moment replicates a group of volumes to the local disk and calls use with the replicas, which
// are removed afterwards.
func (v *savedVolumes) Moment(ctx context.Context, volumes []replication.Member, use func(context.Context, []backup.Moment) error) (err error) {
	ids := make([]string, len(volumes))
	for i, m := range volumes {
		ids[i] = m.ID
	}
	if err := v.reserve(ctx, ids); err != nil {
		return err
	}
	defer func() {
		for _, id := range ids {
			err = errors.Join(err, v.local.Remove(context.WithoutCancel(ctx), id))
		}
		v.release(ids)
	}()
	hooks, err := freeze.Run(ctx, v.agent.node, ids, func(freezer replication.Freezer) error {
		_, err := v.local.CopyFrom(ctx, v.store.Copies, replication.Group{Members: volumes, Freeze: freezer})
		return err
	})
	if hooks.AfterErr != nil {
		v.agent.log.Warn("hook failed after a backup", "volumes", ids, "err", hooks.AfterErr)
	}
	if errors.Is(err, replication.ErrNoVolume) {
		return errors.New("it has no data yet: no Pod has used it")
	}
	if err != nil {
		return err
	}
	return v.read(ctx, ids, nil, use)
}

// read calls use while it holds the local replicas of all volumes.
func (v *savedVolumes) read(ctx context.Context, ids []string, held []backup.Moment, use func(context.Context, []backup.Moment) error) error {
	if len(ids) == 0 {
		return use(ctx, held)
	}
	return v.local.Read(ctx, ids[0], func(ctx context.Context, dir string, c replication.Copy) error {
		var allocated int64 // c.Bytes includes holes
		if err := disk.Walk(dir, func(e *disk.Entry) error { allocated += e.Stat.Blocks * 512; return nil }); err != nil {
			return err
		}
		return v.read(ctx, ids[1:], append(held, backup.Moment{Dir: dir, At: c.At, Bytes: min(c.Bytes, allocated)}), use)
	})
}

// reserve waits until no other backup uses any of the volumes. A volume has one local replica,
// and the backup that ends first would remove it under the other.
func (v *savedVolumes) reserve(ctx context.Context, ids []string) error {
	for {
		v.mu.Lock()
		var busy chan struct{}
		for _, id := range ids {
			busy = cmp.Or(busy, v.reserved[id])
		}
		if busy == nil {
			done := make(chan struct{})
			for _, id := range ids {
				v.reserved[id] = done
			}
			v.mu.Unlock()
			return nil
		}
		v.mu.Unlock()
		select {
		case <-busy:
		case <-ctx.Done():
			return fmt.Errorf("wait for another backup of the volume: %w", context.Cause(ctx))
		}
	}
}

func (v *savedVolumes) release(ids []string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	close(v.reserved[ids[0]])
	for _, id := range ids {
		delete(v.reserved, id)
	}
}

// Aside reads what nobody writes to any more.
func (v *savedVolumes) Aside(ctx context.Context, id, name string, use func(context.Context, backup.Moment) error) error {
	return v.store.Copies.ReadAside(ctx, id, name, func(ctx context.Context, a replication.Aside) error {
		at := a.Written
		if at.IsZero() {
			at = a.Since
		}
		return use(ctx, backup.Moment{Dir: a.Dir, At: at})
	})
}

func (v *savedVolumes) Fill(id string, fill func(dir string, room int64) error) error {
	return v.store.Fill(id, fill)
}
