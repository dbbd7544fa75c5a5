package agenttest

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/network/dataplane/dataplanetest"
	"github.com/skein-dev/skein/agent/network/routing/routingtest"
	"github.com/skein-dev/skein/agent/node/containerspec"
	imagestore "github.com/skein-dev/skein/agent/node/images"
	"github.com/skein-dev/skein/agent/volume/backup"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
	"github.com/skein-dev/skein/runtime/router"
	routerprocess "github.com/skein-dev/skein/runtime/router/process"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// equip gives a machine the shop's programs, a registry, and volumes that hold files.
func (s *shop) equip(m *Machine) {
	m.driver = containertest.New(func(spec container.Spec) containertest.Process { return s.start(m, spec) })
	s.disks[m] = newHostDisk(filepath.Join(s.dir, "hosts", m.Name))
	s.resetNetwork(m)

	m.configure = func(cfg *agent.Config, proc *process) {
		host := &cfg.Host
		describe := host.Machine
		boot := fmt.Sprint("boot-", s.boots[m])
		host.Machine = func(cfg agent.Config) (containerspec.Machine, error) {
			machine, err := describe(cfg)
			machine.Info.BootID = boot
			return machine, err
		}

		router := s.routers[m]
		host.Router = func(routerprocess.Config) agent.RouterProcess { return router }
		host.Registry = func(agent.Config) imagestore.OpenRepository { return s.registry.open }
		host.Images = func(agent.Config) (imagestore.Store, error) { return pulledImages{registry: s.registry}, nil }
		host.Volumes = func(agent.Config) (agent.VolumeStore, error) { return fileVolumes{newVolumes(proc), s.disks[m]}, nil }
		host.BackupVolumes = func(func() freeze.Pods) backup.Volumes {
			return fileArchives{&backupVolumes{scratch: s.dir}, m}
		}
	}
}

// resetNetwork gives a machine an empty router and no packet filter, as after a boot.
func (s *shop) resetNetwork(m *Machine) {
	s.mu.Lock()
	defer s.mu.Unlock()

	m.table = new(dataplanetest.Table)
	s.routers[m] = &routingtest.Process{BeforeApply: func(context.Context, *router.Update) error {
		if s.deaf.Load() == m {
			return errors.New("the router does not respond")
		}
		return nil
	}}
}

// cutPower is PowerOff for a machine of the shop.
func (s *shop) cutPower(m *Machine) {
	s.PowerOff(m)
	s.boots[m]++
	s.disks[m].reboot()
	s.resetNetwork(m)
}

// A tagRegistry is a registry whose tags can move. A build is named REFERENCE#SUFFIX.
type tagRegistry struct {
	mu     sync.Mutex
	builds []string // oldest first
}

func (r *tagRegistry) push(reference, suffix string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.builds = append(r.builds, reference+"#"+suffix)
}

// history returns the builds to which a reference has pointed, oldest first.
func (r *tagRegistry) history(reference string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return buildsOf(reference, r.builds)
}

func buildsOf(reference string, builds []string) []string {
	return slices.DeleteFunc(slices.Clone(builds), func(build string) bool { return !strings.HasPrefix(build, reference+"#") })
}

// build returns the name of the build with a digest, or "".
func (r *tagRegistry) build(digest string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, build := range r.builds {
		if buildDigest(build) == digest {
			return build
		}
	}
	return ""
}

func buildDigest(build string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(build))) }

func (r *tagRegistry) open(_ context.Context, reference string, _ ...registry.Keys) (imagestore.Repository, error) {
	return tagRepository{r, path.Base(reference)}, nil
}

type tagRepository struct {
	registry  *tagRegistry
	reference string
}

func (tagRepository) Host() string { return "registry.test" }
func (tagRepository) Close()       {}

func (tagRepository) Blob(context.Context, image.Descriptor, int64) (io.ReadCloser, error) {
	return nil, errors.New("the fake registry has no blobs")
}

func (r tagRepository) Resolve(context.Context) (image.Descriptor, error) {
	desc := image.Descriptor{MediaType: "application/vnd.oci.image.manifest.v1+json", Size: 1}
	if _, digest, pinned := strings.Cut(r.reference, "@"); pinned {
		desc.Digest = digest
		return desc, nil
	}

	builds := r.registry.history(r.reference)
	if len(builds) == 0 {
		return desc, image.ErrNotFound
	}
	desc.Digest = buildDigest(builds[len(builds)-1])
	return desc, nil
}

// pulledImages is an image store that has every digest, but no tags.
type pulledImages struct {
	images
	registry *tagRegistry
}

func (pulledImages) Resolve(context.Context, string) (image.Descriptor, error) {
	return image.Descriptor{}, image.ErrNotFound
}

// Mounts names the root file system after the build, so that a container's spec shows its image.
func (i pulledImages) Mounts(_ context.Context, _, digest string) ([]container.Mount, error) {
	return []container.Mount{{Type: "bind", Source: "/" + i.registry.build(digest)}}, nil
}

// fileVolumes returns mount points from which readMount can read.
type fileVolumes struct {
	*volumes
	disk *hostDisk
}

// Host treats every path as a directory, and creates it.
func (v fileVolumes) Host(_, _ string, _ int, path string, _ volume.HostType, sub string) (string, error) {
	if err := v.proc.enter(); err != nil {
		return "", err
	}
	return v.mountDirectory(filepath.Join(v.disk.root, path), sub)
}

func (v fileVolumes) mountDirectory(dir, sub string) (string, error) {
	if err := v.disk.snapshots.checkMount(dir); err != nil {
		return "", err
	}
	return filepath.Join(dir, sub), os.MkdirAll(dir, 0o700)
}

// Persistent keeps the files of a directory volume where a conversion to a mirrored volume finds them.
func (v fileVolumes) Persistent(ctx context.Context, pod, container string, number int, p volume.Persistent, sub string) (string, error) {
	source, err := v.volumes.Persistent(ctx, pod, container, number, p, sub)
	if err != nil || p.Mirrored {
		return source, err
	}
	return v.mountDirectory(v.proc.machine.cluster.mirrors.dir(p.ID), sub)
}

func (fileVolumes) Sub(_, _ string, _ int, dir, sub string) (string, error) {
	if sub == "..data" { // the present version of all files
		return dir, nil
	}
	return path.Join(dir, sub), nil
}

// WithData lets the node write local files into a volume.
func (v fileVolumes) WithData(ctx context.Context, p volume.Persistent, use func(dir string) error) error {
	if err := v.proc.enter(); err != nil {
		return err
	}

	machine := v.proc.machine
	if !p.Mirrored {
		return use(machine.cluster.mirrors.dir(p.ID))
	}
	dir, err := machine.cluster.mirrors.attach(ctx, machine.Name, p.ID)
	if err != nil {
		return err
	}
	return use(dir)
}

// readMount returns the files that a container sees in a mount, by their path in the container
// without the leading slash.
func (m *Machine) readMount(mount container.Mount) version {
	out := version{}
	target := strings.TrimPrefix(mount.Target, "/")

	if inMemory, ok := strings.CutPrefix(mount.Source, "/volumes/"); ok {
		pod, rest, _ := strings.Cut(inMemory, "/")
		name, sub, _ := strings.Cut(rest, "/")
		for file, content := range m.volumes.FilesOf(pod, name) {
			if inner, ok := strings.CutPrefix(file, sub); ok {
				out[path.Join(target, inner)] = string(content.Data)
			}
		}
		return out
	}

	files, err := readTree(mount.Source)
	if err != nil {
		out[target] = err.Error()
	}
	for name, file := range files {
		out[path.Join(target, name)] = string(file.Data)
	}
	return out
}

// fileArchives imports local files into volumes, and copies volumes for previews.
type fileArchives struct {
	*backupVolumes
	machine *Machine
}

func (a fileArchives) Fill(id string, fill func(dir string, room int64) error) error {
	dir := a.machine.cluster.mirrors.dir(id)
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if err := fill(dir, 1<<30); err != nil {
		return err
	}
	a.machine.volumes.Restore(id, nil)
	return nil
}

func (a fileArchives) Snapshot(ctx context.Context, members []replication.Member, use func(context.Context, []backup.Snapshot) error) error {
	return a.inTempDir(func(root string) error {
		var snapshots []backup.Snapshot
		for _, member := range members {
			dir := filepath.Join(root, member.ID)
			if err := os.CopyFS(dir, os.DirFS(a.machine.cluster.mirrors.dir(member.ID))); err != nil {
				return err
			}
			snapshots = append(snapshots, backup.Snapshot{Dir: dir, At: time.Now()})
		}
		return use(ctx, snapshots)
	})
}

// Capture reads copies of the volumes, which need no freeze.
func (a fileArchives) Capture(
	ctx context.Context, members []replication.Member, dst []replication.Destination,
) (capture *replication.Capture, at time.Time, err error) {
	err = a.Snapshot(ctx, members, func(ctx context.Context, snapshots []backup.Snapshot) error {
		return a.inTempDir(func(root string) error {
			for i, member := range members {
				if err := moveToStore(snapshots[i].Dir, root, member); err != nil {
					return err
				}
			}

			capture, err = replication.Open(root).Capture(ctx, members, dst)
			if err != nil {
				return err
			}
			at, err = capture.Finish(ctx, func(ctx context.Context, read func(context.Context) error) error { return read(ctx) })
			return err
		})
	})
	return capture, at, err
}
