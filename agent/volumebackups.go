package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/backup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// volumeBackups returns what saves volumes of this machine, and brings them back.
func (a *Agent) volumeBackups() backend.Backups {
	store, is := a.volumes.(*volume.Store)
	if !is {
		return noBackups{}
	}
	if err := store.DropUnfilled(); err != nil {
		a.log.Warn("what is left of a volume that was being restored stays on the disk", "err", err)
	}
	backups := backup.New(backup.Config{
		Volumes: &savedVolumes{agent: a, store: store, local: store.Copies.Local()}, Dir: filepath.Join(a.cfg.DataDir, "backups"), Logger: a.log,
	})
	kept, err := volume.Kept(filepath.Join(a.cfg.DataDir, VolumesDir))
	if err == nil {
		err = backups.Forget(func(id string) bool { return slices.Contains(kept, id) })
	}
	if err != nil {
		a.log.Warn("what is known of the backups of volumes that are gone stays on the disk", "err", err)
	}
	return backups
}

// dueBackups has nodes make the backups that are due, for the leader.
type dueBackups struct{ agent *Agent }

func (d dueBackups) RunBackup(ctx context.Context, node string, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	out, err := d.agent.api.StoreVolume(ctx, node, req)
	if err == nil {
		return out, nil
	}
	text := d.agent.api.ErrorText(ctx, err)
	if remedy := d.remedy(ctx, err); remedy != "" {
		text += "; " + remedy
	}
	return nil, errors.New(text)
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
}

// Moment makes a copy beside the volume, with the Pods that use it frozen for its last pass. The
// copy goes when use returns.
func (v *savedVolumes) Moment(ctx context.Context, id string, generation int64, use func(context.Context, backup.Moment) error) (err error) {
	node := v.agent.node
	prepared, err := node.VolumeHook(ctx, id, storage.AnnotationBeforeCopy)
	if err != nil {
		return fmt.Errorf("%s: %w", storage.AnnotationBeforeCopy, err)
	}
	defer func() { err = errors.Join(err, v.local.Remove(context.WithoutCancel(ctx), id)) }()
	src := replication.Source{ID: id, Generation: generation, Freeze: func(ctx context.Context, work func(context.Context) error) error {
		return node.FreezeVolume(ctx, id, replication.DefaultMaxFreeze, work)
	}}
	if _, err = v.local.CopyFrom(ctx, v.store.Copies, src); errors.Is(err, replication.ErrFreeze) && prepared {
		src.Freeze = nil // the command has seen to it that the files can be read while the Pod runs
		_, err = v.local.CopyFrom(ctx, v.store.Copies, src)
	}
	if _, after := node.VolumeHook(ctx, id, storage.AnnotationAfterCopy); after != nil && err == nil {
		v.agent.log.Warn("a volume was saved, but the command after it fails", "volume", id, "err", after)
	}
	if errors.Is(err, replication.ErrNoVolume) {
		return errors.New("it has no data yet: no Pod has used it")
	}
	if err != nil {
		return err
	}
	return v.local.Read(ctx, id, func(ctx context.Context, dir string, c replication.Copy) error {
		return use(ctx, backup.Moment{Dir: dir, At: c.At, Bytes: c.Bytes})
	})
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

// noBackups are those of a machine whose volumes are a model.
type noBackups struct{}

var errNoBackups = errors.New("this machine has no volumes that can be saved")

func (noBackups) Archive(context.Context, *skeinv1.BackupSource, io.Writer) (*skeinv1.SavedVolume, error) {
	return nil, errNoBackups
}

func (noBackups) Fill(context.Context, *skeinv1.FillVolumeStart, []io.Reader) (*skeinv1.FilledVolume, error) {
	return nil, errNoBackups
}

func (noBackups) Store(context.Context, *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	return nil, errNoBackups
}

func (noBackups) List(context.Context, *skeinv1.BackupTarget) ([]*skeinv1.StoredBackup, error) {
	return nil, errNoBackups
}
