package handover

import (
	"cmp"
	"path/filepath"

	"github.com/skein-dev/skein/cli/internal/dockerlayers"
	"github.com/skein-dev/skein/internal/docker/inert"
	"github.com/skein-dev/skein/internal/storage/layerstore"
)

// Remains has the files and the configuration of moved containers. The zero value has nothing.
type Remains struct {
	Layers    *dockerlayers.Copier
	Originals inert.Store
}

// OpenRemains returns the Remains of the host's agent.
func (h *Host) OpenRemains() Remains {
	dir := filepath.Dir(cmp.Or(h.Storage.VolumeDir, "/var/lib/skein/persistent"))
	return Remains{
		Layers:    &dockerlayers.Copier{Engine: h.Engine, Info: h.Info, Socket: h.Socket, Store: layerstore.In(dir)},
		Originals: inert.In(dir),
	}
}
