package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/agent/volume/backup/hostfiles"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A projectVolume is a volume of a projectCapture.
type projectVolume struct {
	source  *skeinv1.BackupSource
	writer  blocks.Writer
	damaged damage.Report
	write   func(blocks.Writer, archive.About) (*archive.Result, error)
}

// A hostPath is a host path of a projectCapture.
type hostPath struct {
	planned *skeinv1.PlannedHostPath
	source  *hostfiles.Source
	*liveDirectory
}

// A directory is a volume or a host path that is read while it is in use.
type liveDirectory struct {
	// names identify it to freeze.Pods. The first also identifies its state.
	names   []string
	scheme  string
	builder *archive.Builder
	capture *replication.Capture
	index   int // in capture
	files   iter.Seq[replication.File]
}

// readVolumes makes the first pass over the volumes that have no snapshots.
func (c *projectCapture) readVolumes(ctx context.Context) error {
	for _, req := range c.start.GetGroups() {
		sources := append([]*skeinv1.BackupSource{req.GetSource()}, req.GetOthers()...)
		var group []*projectVolume
		for i, writer := range memberWriters(c.w, len(sources)) {
			m := &projectVolume{source: sources[i], writer: writer}
			if err := c.readVolume(ctx, m); err != nil {
				return fmt.Errorf("claim %s: %w", m.source.GetClaim(), err)
			}
			group = append(group, m)
		}
		c.groups = append(c.groups, group)
	}
	return nil
}

func (c *projectCapture) readVolume(ctx context.Context, m *projectVolume) error {
	id := m.source.GetVolume()
	if c.cfg.Mirrors.CanSnapshot(id) {
		c.mirrored = append(c.mirrored, m)
		return nil
	}

	volume := replication.Member{ID: id, Generation: m.source.GetGeneration()}
	d, err := c.readDirectory(ctx, c.capture, replication.Source{Volume: volume}, m.writer, id)
	if err != nil {
		return err
	}
	m.write = func(w blocks.Writer, about archive.About) (*archive.Result, error) {
		return d.builder.Write(w, about, d.files)
	}
	return nil
}

// readPaths makes the first pass over the host paths.
func (c *projectCapture) readPaths(ctx context.Context) error {
	for _, planned := range c.start.GetPaths() {
		source, err := hostfiles.Open(planned)
		if err != nil {
			return err
		}
		p := &hostPath{planned: planned, source: source}
		c.paths = append(c.paths, p)

		names := hostfiles.Names(planned.GetPath())
		capture, err := c.captureFor(planned, names)
		if err != nil {
			return err
		}
		checkReverts := c.watchReverts(names) // a path without writers has no later pass
		p.liveDirectory, err = c.readDirectory(ctx, capture, replication.Source{Tree: source.Tree}, c.w, names...)
		if err != nil {
			return err
		}
		if err := checkReverts(); err != nil {
			return err
		}
	}
	return nil
}

func (c *projectCapture) watchReverts(names []string) (check func() error) {
	if guard, ok := c.cfg.Pods.(freeze.Guard); ok {
		return guard.WatchReverts(names)
	}
	return func() error { return nil }
}

// captureFor returns the capture that reads a path. Its writers may be in projects that are not backed up.
func (c *projectCapture) captureFor(p *skeinv1.PlannedHostPath, names []string) (*replication.Capture, error) {
	isWritable := slices.ContainsFunc(p.GetPath().GetUses(), func(use *skeinv1.HostPathUse) bool { return !use.GetReadOnly() })
	if isWritable {
		return c.capture, nil
	}

	hasWriters, err := c.cfg.Pods.HasUsers(names)
	if hasWriters {
		return c.capture, nil
	}
	return c.still, err
}

func (c *projectCapture) readDirectory(
	ctx context.Context, capture *replication.Capture, src replication.Source, w blocks.Writer, names ...string,
) (*liveDirectory, error) {
	d := &liveDirectory{names: names, scheme: w.Scheme(), builder: archive.NewBuilder(ctx, w), capture: capture, index: capture.Len()}
	d.files = capture.Files(d.index)
	state, err := stateStore(c.cfg.StateDir).read(names[0], d.scheme)
	if err != nil {
		c.cfg.Backups.log.Warn("cannot read the cache of the previous backup", "source", names[0], "err", err)
	}

	src.To = d.builder
	src.Since, err = d.builder.Resume(state)
	if err != nil {
		return nil, err
	}
	if err := capture.Add(ctx, src); err != nil {
		return nil, err
	}

	c.directories = append(c.directories, d)
	return d, nil
}

// saveStates lets the next attempt or backup skip what has been read. The backup may still fail, but the
// next one asks whether the blocks are stored.
func (c *projectCapture) saveStates() {
	for _, d := range c.directories {
		base := d.capture.Baseline(d.index)
		if base == nil {
			continue
		}

		state, err := d.builder.State(base)
		if err == nil {
			err = stateStore(c.cfg.StateDir).write(d.names[0], d.scheme, state, c.cfg.Backups.cfg.Now())
		}
		if err != nil {
			c.cfg.Backups.log.Warn("cannot store the cache for the next backup", "source", d.names[0], "err", err)
		}
	}
}

// storeSnapshots stores the blocks of the mirrored volumes. choose takes their snapshots.
func (c *projectCapture) storeSnapshots(ctx context.Context, choose func(mirror.Cut) error) error {
	var sources []*skeinv1.BackupSource
	var writers []blocks.Writer
	for _, m := range c.mirrored {
		sources = append(sources, m.source)
		writers = append(writers, m.writer)
	}

	group, err := c.cfg.Backups.storeSnapshots(ctx, sources, writers, func(use func([]Snapshot) error) error {
		return c.cfg.Mirrors.ReadCut(ctx, volumeIDs(volumesOf(sources)), choose, func(views []mirror.View) error { return use(snapshotsOf(views)) })
	})
	if err != nil {
		return err
	}

	c.at = group.At
	for i, m := range c.mirrored {
		m.damaged = group.damaged[i]
		m.write = func(w blocks.Writer, about archive.About) (*archive.Result, error) { return group.write(i, w, about) }
	}
	return nil
}

func (c *projectCapture) writeArchives() error {
	snapshot := Snapshot{At: c.at, Unfrozen: c.unfrozen}
	for _, members := range c.groups {
		saved, err := c.writeGroup(members, snapshot)
		if err != nil {
			return err
		}
		if err := c.caller.EndArchive(saved, nil); err != nil {
			return err
		}
	}

	for _, p := range c.paths {
		path, err := c.writePath(p)
		if err != nil {
			return fmt.Errorf("%s: %w", p.planned.GetPath().GetPath(), err)
		}
		if err := c.caller.EndArchive(&skeinv1.SavedVolume{Unfrozen: c.unfrozen && p.capture == c.capture}, path); err != nil {
			return err
		}
	}
	return nil
}

func (c *projectCapture) writeGroup(members []*projectVolume, snapshot Snapshot) (*skeinv1.SavedVolume, error) {
	group := &storedGroup{Snapshot: snapshot}
	group.write = func(i int, w blocks.Writer, about archive.About) (*archive.Result, error) {
		return members[i].write(w, about)
	}

	var sources []*skeinv1.BackupSource
	for _, m := range members {
		if !slices.Contains(c.mirrored, m) {
			m.damaged = c.cfg.Backups.knownDamage(m.source.GetVolume())
		}
		sources = append(sources, m.source)
		group.damaged = append(group.damaged, m.damaged)
	}
	return c.cfg.Backups.writeGroup(c.w, sources, group)
}

func (c *projectCapture) writePath(p *hostPath) (*skeinv1.SavedHostPath, error) {
	saved := proto.CloneOf(p.planned.GetPath())
	saved.Skipped = p.source.Skipped()
	if saved.GetFile() && !hasRegularFile(p.files) {
		return nil, errors.New("the file was deleted during the backup")
	}

	main := grouparchive.Member{Claim: "/" + clusterbackup.PathMember, Moment: c.at.UTC()}
	about := archive.About{ID: formatID(c.at), Claim: main.Claim, Moment: main.Moment, Unfrozen: c.unfrozen}
	err := grouparchive.WriteBlocks(c.w, grouparchive.Index{Main: main}, func(_ grouparchive.Member, w blocks.Writer) error {
		result, err := p.builder.Write(w, about, p.named(saved))
		if err == nil {
			saved.Bytes = result.Bytes
		}
		return err
	})
	return saved, err
}

// named returns the files of a path. A single file gets the name of the path, which may be a link to it.
func (p *hostPath) named(saved *skeinv1.SavedHostPath) iter.Seq[replication.File] {
	if !saved.GetFile() {
		return p.files
	}
	return func(yield func(replication.File) bool) {
		for f := range p.files {
			if f.Path != "" {
				f.Path = filepath.Base(saved.GetPath())
			}
			if !yield(f) {
				return
			}
		}
	}
}

func hasRegularFile(files iter.Seq[replication.File]) bool {
	for f := range files {
		if f.Mode&unix.S_IFMT == unix.S_IFREG {
			return true
		}
	}
	return false
}
