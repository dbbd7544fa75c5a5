package agent

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/internal/project/mountopts"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
)

func fileVersionsDir(cfg Config) string { return filepath.Join(cfg.DataDir, "files") }

// openReleaseFiles gives the API access to this node's file versions and volumes.
func (a *Agent) openReleaseFiles() {
	a.api.ReleaseFiles.SetStorage(fileVersionsDir(a.cfg), editedVolumes{a.volumes})
}

func (a *Agent) releaseFiles() write.Files { return a.api.ReleaseFiles }

func removeFileVersions(cfg Config) error { return os.RemoveAll(fileVersionsDir(cfg)) }

// A fileVolumeStore is a VolumeStore whose volumes have files. Those of a simulated host may have none.
type fileVolumeStore interface {
	WithData(ctx context.Context, v volume.Persistent, use func(dir string) error) error
}

var _ fileVolumeStore = (*volume.Store)(nil)

// editedVolumes implements releasefiles.Volumes.
type editedVolumes struct{ store VolumeStore }

func (e editedVolumes) WithData(ctx context.Context, v *skeinv1.EditedVolume, use func(dir string) error) error {
	store, ok := e.store.(fileVolumeStore)
	if !ok {
		return errors.New("its volumes do not support files")
	}
	return store.WithData(ctx, persistentOf(v), use)
}

func persistentOf(v *skeinv1.EditedVolume) volume.Persistent {
	p := volume.Persistent{ID: v.GetId(), Generation: v.GetGeneration(), Quarantined: v.GetQuarantined(), Mirrored: v.GetMirrored(), New: v.GetNew()}
	var options mountopts.Options
	if options.Set(v.GetRootOptions()) == nil {
		p.Root = containerspec.VolumeRoot(options)
	}
	return p
}
