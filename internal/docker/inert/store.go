package inert

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/internal/storage/dirlock"
)

const originalsFile = "containers.json"

// An original is one of a project's containers, with all that its creation needs.
type original struct {
	Container dockerengine.Container `json:"container"`
	// ImageContent identifies the image. Its ID depends on the engine's image store.
	ImageContent string                `json:"imageContent,omitempty"`
	Volumes      []dockerengine.Volume `json:"volumes,omitempty"` // the named ones
	// Peers has the names of the containers whose namespaces or volumes it uses, by their references.
	Peers map[string]string `json:"peers,omitempty"`
}

// A Store has the originals of a host's moved projects. The zero value has none.
type Store struct{ Dir string }

// In returns the Store in an agent's data directory.
func In(dataDir string) Store { return Store{Dir: filepath.Join(dataDir, "docker-containers")} }

func (s Store) dirOf(namespace string) string {
	if s.Dir == "" {
		return ""
	}
	return filepath.Join(s.Dir, namespace)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Namespaces returns those that have originals.
func (s Store) Namespaces() (names []string) {
	entries, _ := os.ReadDir(s.Dir) // most hosts have no such directory
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names
}

// Has reports whether a namespace has originals.
func (s Store) Has(namespace string) bool {
	_, err := os.Stat(s.dirOf(namespace))
	return err == nil
}

func (s Store) load(namespace string) (originals []*original, _ error) {
	if s.Dir == "" {
		return nil, nil
	}
	file := filepath.Join(s.dirOf(namespace), originalsFile)
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, ignoreMissing(err)
	}
	if err := json.Unmarshal(data, &originals); err != nil {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	return originals, nil
}

// Originals returns the stored containers of a namespace.
func (s Store) Originals(namespace string) (containers []dockerengine.Container, _ error) {
	originals, err := s.load(namespace)
	for _, o := range originals {
		containers = append(containers, o.Container)
	}
	return containers, err
}

// Save stores stopped containers as the originals of a namespace. They may be removed afterwards, so skein
// must have their files.
func (s Store) Save(ctx context.Context, engine *dockerengine.Client, namespace string, containers []dockerengine.Container) error {
	return s.save(ctx, engine, namespace, containers, nil)
}

// Update is like Save, but keeps the originals with other names.
func (s Store) Update(ctx context.Context, engine *dockerengine.Client, namespace string, containers []dockerengine.Container) error {
	originals, err := s.load(namespace)
	if err != nil {
		return err
	}
	return s.save(ctx, engine, namespace, containers, originals)
}

func (s Store) save(ctx context.Context, engine *dockerengine.Client, namespace string, containers []dockerengine.Container, originals []*original) error {
	for _, c := range containers {
		o, err := describe(ctx, engine, c)
		if err != nil {
			return err
		}
		originals = slices.DeleteFunc(originals, func(old *original) bool { return old.Container.Name == c.Name })
		originals = append(originals, o)
	}
	data, err := json.Marshal(originals)
	if err != nil {
		return err
	}

	if err := os.MkdirAll(s.dirOf(namespace), 0o700); err != nil {
		return err
	}
	if err := atomicfile.Write(filepath.Join(s.dirOf(namespace), originalsFile), data); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(s.Dir), atomicfile.SyncDir(filepath.Dir(s.Dir)))
}

func describe(ctx context.Context, engine *dockerengine.Client, c dockerengine.Container) (*original, error) {
	o := &original{Container: c, Peers: map[string]string{}}
	image, err := engine.Image(ctx, c.Image)
	if err == nil {
		o.ImageContent = contentOf(image)
	} else if !dockerengine.IsNotFound(err) {
		return nil, err
	}

	const anonymousLength = 64
	for _, m := range c.Mounts {
		if m.Type != mount.TypeVolume || len(m.Name) == anonymousLength {
			continue
		}
		volume, err := engine.Volume(ctx, m.Name)
		if err != nil {
			return nil, err
		}
		o.Volumes = append(o.Volumes, volume)
	}

	for _, reference := range peersOf(c.HostConfig) {
		peer, err := engine.Container(ctx, reference)
		if dockerengine.IsNotFound(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		o.Peers[reference] = peer.Name
	}
	return o, nil
}

func contentOf(image dockerengine.Image) string {
	return image.Created + " " + strings.Join(image.RootFS.Layers, " ")
}

const peerPrefix = "container:"

func peersOf(host *container.HostConfig) (references []string) {
	for _, mode := range []string{string(host.NetworkMode), string(host.IpcMode), string(host.PidMode)} {
		if reference, found := strings.CutPrefix(mode, peerPrefix); found {
			references = append(references, reference)
		}
	}
	for _, from := range host.VolumesFrom {
		reference, _, _ := strings.Cut(from, ":")
		references = append(references, reference)
	}
	return references
}

// Remove removes the inert containers and the originals of a namespace.
func (s Store) Remove(ctx context.Context, engine *dockerengine.Client, namespace string) error {
	unlock, err := dirlock.TryLock(s.dirOf(namespace))
	if err != nil {
		return ignoreMissing(err)
	}
	defer unlock()

	if err := RemoveContainers(ctx, engine, namespace); err != nil {
		return err
	}
	return os.RemoveAll(s.dirOf(namespace))
}
