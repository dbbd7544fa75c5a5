package names

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/storage/volumename"
	"github.com/skein-dev/skein/internal/storage/volumename/namemsg"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// The parts of the layouts of packages volume, replication and mirror that this package reads.
const (
	trashPrefix   = ".deleted-"
	replicasDir   = ".copies"
	quarantineDir = ".aside"
	retiredPrefix = "." + mirrorstate.RetiredPrefix

	dataDir        = "data"
	identityFile   = "volume.json"
	incompleteFile = "incomplete"
)

// ReplicaDir returns the directory of a volume's replica in keepDir.
func ReplicaDir(keepDir, id string) string { return filepath.Join(keepDir, replicasDir, id) }

// A directory holds data of one volume.
type directory struct {
	id   string
	form volumename.Form
	path string
}

// listDirectories returns the directories of volumes in keepDir. It opens none of them.
func listDirectories(keepDir string) ([]directory, error) {
	var found []directory
	var errs []error
	visit := func(parent string, add func(name, path string)) {
		entries, err := os.ReadDir(parent)
		if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
		for _, entry := range entries {
			if entry.IsDir() {
				add(entry.Name(), filepath.Join(parent, entry.Name()))
			}
		}
	}
	add := func(id string, form volumename.Form, path string) {
		if id != "" && !strings.HasPrefix(id, ".") {
			found = append(found, directory{id: id, form: form, path: path})
		}
	}

	visit(keepDir, func(name, path string) { add(strings.TrimPrefix(name, trashPrefix), volumename.Directory, path) })
	visit(filepath.Join(keepDir, replicasDir), func(id, path string) { add(id, volumename.Replica, path) })
	visit(filepath.Join(keepDir, quarantineDir), func(id, parent string) {
		visit(parent, func(name, path string) {
			if !strings.HasPrefix(name, ".") {
				add(id, volumename.Quarantined, path)
			}
		})
	})
	visit(filepath.Join(keepDir, volume.MirrorsDir), func(name, path string) {
		if rest, retired := strings.CutPrefix(name, retiredPrefix); retired {
			_, id, _ := strings.Cut(rest, "-")
			add(id, volumename.Retired, path)
			return
		}
		add(name, volumename.Mirror, path)
	})
	return found, errors.Join(errs...)
}

// assignedIn reports whether an assignment accounts for the directory.
func (d directory) assignedIn(a *storage.VolumeAssignment) bool {
	_, asDirectory := a.Volumes[d.id]
	_, asMirror := a.Mirrors[d.id]
	_, deleted := a.Deleted[d.id]

	switch d.form {
	case volumename.Directory:
		return asDirectory || deleted
	case volumename.Replica:
		return asDirectory
	case volumename.Mirror:
		return asMirror
	}
	return false
}

// describe returns the report on a directory, or nil if that has no data.
func (d directory) describe(keepDir string) *skeinv1.UnassignedData {
	data := &skeinv1.UnassignedData{Volume: d.id, Form: string(d.form), Path: d.path}
	if name, err := volumename.Read(d.path); err == nil {
		data.Name = namemsg.Name(name)
	}

	var hasData bool
	switch d.form {
	case volumename.Mirror, volumename.Retired:
		hasData = d.describeImage(data)
	case volumename.Replica:
		hasData = d.describeReplica(data, keepDir)
	default:
		hasData = d.describeFiles(data)
	}

	if !hasData {
		return nil
	}
	return data
}

// lacks reports whether an entry of the directory is known not to exist.
func (d directory) lacks(name string) bool {
	_, err := os.Lstat(filepath.Join(d.path, name))
	return errors.Is(err, fs.ErrNotExist)
}

// isStaged reports whether a restore has written the directory, and it has never had a name.
func (d directory) isStaged() bool {
	_, err := os.Lstat(filepath.Join(d.path, volume.StagedFile))
	return err == nil
}

func clearStaged(dir string) error {
	err := os.Remove(filepath.Join(dir, volume.StagedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (d directory) describeImage(data *skeinv1.UnassignedData) (hasData bool) {
	meta, err := mirror.ReadMeta(mirror.Dir(d.path))
	if d.lacks(mirror.ImageFile) || meta.Blank {
		return false
	}

	data.Record = storage.MirrorRecordMessage(meta.Record)
	data.Image = meta.Image
	data.Restored = meta.Restored

	image, statErr := os.Stat(filepath.Join(d.path, mirror.ImageFile))
	switch {
	case err != nil || meta.Image == "":
		data.Problem = "its copy.json is missing or damaged"
	case statErr != nil || image.Size() < meta.Size:
		data.Problem = "its image is truncated"
	case !meta.Record.Formatted:
		data.Problem = "it was never formatted"
	case meta.Partial:
		data.Problem = "it was in the middle of a resync"
	case len(meta.Reverting) > 0:
		data.Problem = "it was in the middle of a revert"
	case !d.lacks(incompleteFile):
		data.Problem = "it was in the middle of a conversion"
	case d.form == volumename.Retired:
		data.Problem = "it is a former copy that a failover has replaced"
	}
	return true
}

func (d directory) describeReplica(data *skeinv1.UnassignedData, keepDir string) (hasData bool) {
	if d.lacks(dataDir) {
		return false
	}

	replica, err := replication.Open(keepDir).Replica(d.id)
	switch {
	case err == nil:
		data.Generation = replica.Generation
		data.AtUnixMs = replica.At.UnixMilli()
	case errors.Is(err, replication.ErrNoReplica) && replica.ID == d.id:
		return false // its first transfer was not completed
	default:
		data.Problem = "its copy.json is missing or damaged"
	}
	return true
}

func (d directory) describeFiles(data *skeinv1.UnassignedData) (hasData bool) {
	if d.lacks(dataDir) {
		return false
	}
	if d.form == volumename.Quarantined {
		data.Aside = filepath.Base(d.path)
	}

	var identity struct {
		ID         string `json:"id"`
		Generation int64  `json:"generation"`
	}
	body, err := os.ReadFile(filepath.Join(d.path, identityFile))
	if err != nil || json.Unmarshal(body, &identity) != nil || identity.ID != d.id {
		data.Problem = "its " + identityFile + " is missing or damaged"
		return true
	}

	data.Generation = identity.Generation
	return true
}
