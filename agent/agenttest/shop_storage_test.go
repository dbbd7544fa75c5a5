package agenttest

import (
	"encoding/json"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

// A storageKind is where a service keeps its data.
type storageKind string

const (
	inMirroredVolume  storageKind = ""
	inDirectoryVolume storageKind = "directory"
	inHostDirectory   storageKind = "host"
)

// A layout has the properties of the shop that turn a trial into a rehearsal. The zero value has none.
type layout struct {
	DB, Uploads storageKind
	PlainFiles  bool   // on a single node, the writable local files are in directory volumes
	Outgoing    bool   // the worker delivers jobs to a server outside the cluster
	Node        string // has the host directories
}

// layoutOf returns the layout of a seed. Two seeds in three have the zero value.
func layoutOf(seed uint64) layout {
	if n := seed % 9; n == 2 || n > 3 {
		return layout{}
	}

	random := rand.New(rand.NewPCG(seed, 5))
	if random.IntN(100) < 30 {
		return layout{Outgoing: true}
	}

	plain := pickOne(random, inDirectoryVolume, inHostDirectory)
	other := pickOne(random, inMirroredVolume, inMirroredVolume, inDirectoryVolume, inHostDirectory)
	l := pickOne(random, layout{DB: plain, Uploads: other}, layout{DB: other, Uploads: plain})
	l.PlainFiles = pickOne(random, false, true)
	l.Outgoing = pickOne(random, false, true)
	l.Node = "n1"
	if seed%4 == 0 {
		l.Node = pickOne(random, "n1", "n2")
	}
	return l
}

// hasDirectories reports whether any data is outside of mirrored volumes.
func (l layout) hasDirectories() bool {
	return l.DB != inMirroredVolume || l.Uploads != inMirroredVolume
}

func (l layout) rehearses() bool { return l.Outgoing || l.hasDirectories() }

func (l layout) kindOf(claim string) storageKind {
	return map[string]storageKind{"db": l.DB, "uploads": l.Uploads}[claim]
}

// OnHost reports whether a host directory replaces a claim.
func (l layout) OnHost(claim string) bool { return l.kindOf(claim) == inHostDirectory }

// Source returns the name or the path that the Compose file mounts for a claim.
func (l layout) Source(claim string) string {
	if l.OnHost(claim) {
		return "/srv/" + claim
	}
	return claim
}

// Options returns the definition of a claim in the Compose file.
func (l layout) Options(claim string) string {
	switch {
	case l.kindOf(claim) == inDirectoryVolume:
		return "{x-skein: {mirrored: false}}"
	case l.PlainFiles: // the cluster has no default
		return "{x-skein: {mirrored: true}}"
	}
	return "{}"
}

// storedData is the content of a volume or a host directory, without any overlay.
type storedData struct {
	dir    string
	writes volumetest.Data
}

// volume returns the present state of one of the shop's volumes or host directories, or the zero value.
func (s *shop) volume(claim string) storedData {
	if s.layout.OnHost(claim) {
		return s.readData(filepath.Join(s.disks[s.machine(s.layout.Node)].root, s.layout.Source(claim)))
	}

	s.mirrors.mu.Lock()
	defer s.mirrors.mu.Unlock()
	if v := s.mirrors.ofClaim(shopName + "/" + claim); v != nil {
		return storedData{v.dir, v.writes}
	}

	for _, c := range decoded[corev1.PersistentVolumeClaim](s.stores.latest(), object.KindPersistentVolumeClaim) {
		if c.Namespace == shopName && c.Name == claim && c.Spec.VolumeName != "" {
			return s.readData(s.mirrors.dir(c.Spec.VolumeName))
		}
	}
	return storedData{}
}

// readData reads a directory or a layer. Unlike a mirrored volume, it has its numbered writes in a file.
func (s *shop) readData(dir string) storedData {
	data := storedData{dir: dir}
	if text := s.readText(dir, writesFile); text != "" {
		if err := json.Unmarshal([]byte(text), &data.writes); err != nil {
			s.fail("read the writes: %v", err)
		}
	}
	return data
}

// readText returns the content of a file, or "" if it does not exist.
func (s *shop) readText(dir, name string) string {
	text, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.fail("%v", err)
	}
	return string(text)
}

func (s *shop) writeText(dir, name, text string) {
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		s.fail("%v", err)
	}
}

// openWrites returns the numbered writes that a container sees in a claim, and a function that adds one.
// That is nil if a write would not complete now. The caller holds s.mirrors.mu.
func (s *shop) openWrites(i *instance, claim string) (_ volumetest.Data, add func(int64)) {
	if i.machine.driver.Frozen(i.spec.ID.Pod) {
		return nil, nil
	}
	if s.layout.kindOf(claim) == inMirroredVolume {
		v := s.mirrors.ofClaim(shopName + "/" + claim)
		if !v.writable() {
			return nil, nil
		}
		return v.writes, func(number int64) { v.writes = v.writes.With(number) }
	}

	data := s.readData(i.dataDir())
	return data.writes, func(number int64) {
		text, _ := json.Marshal(data.writes.With(number)) // it has only numbers
		s.writeText(data.dir, writesFile, string(text))
	}
}

// mountAt returns the source of one of a container's mounts, or "".
func (i *instance) mountAt(target string) string {
	for _, mount := range i.spec.Mounts {
		if mount.Target == target {
			return mount.Source
		}
	}
	return ""
}

// dataDir is "" for a service other than the database and the worker.
func (i *instance) dataDir() string { return i.mountAt("/data") }

// isRealDirectory reports whether a path is in a real host directory or directory volume.
func (s *shop) isRealDirectory(m *Machine, path string) bool {
	if isWithin(path, s.disks[m].root) {
		return true
	}
	id, _, _ := strings.Cut(strings.TrimPrefix(path, s.mirrors.root+"/"), "/")
	return m.volumes.Holds(id) && !s.mirrors.holds(m.Name, id)
}
