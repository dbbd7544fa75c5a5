// Package backup backs up and restores this node's volumes. A backup goes either to a stream that
// the user stores or to an S3 bucket. Scheduling, authorization and the mapping from claims to
// volumes are handled elsewhere.
//
// In a bucket, each volume has a store of package clusterbackup, whose backups have only its data:
//
//	PREFIX/NAMESPACE/CLAIM/VOLUME/2026-12-20T030000Z-5f3a9c/backup.json
//	PREFIX/NAMESPACE/CLAIM/VOLUME/packs/SET/NAME.age
//
// The ID of such a backup in packs is the time in its name. The claims of a group have backups with the
// same ID. The file backup.json.damaged records why a backup failed a check.
//
// Releases up to 0.7.0 stored chains of archives instead, which are still listed, restored, verified
// and expired:
//
//	PREFIX/NAMESPACE/CLAIM/VOLUME/2026-12-20T030000Z-full.tar.zst
//	PREFIX/NAMESPACE/CLAIM/VOLUME/2026-12-21T030000Z-changes-of-2026-12-20T030000Z.tar.zst
//
// An encrypted archive has the additional extension .age. Up to four small files have the same name
// plus a suffix:
//
//	.json          the record: the snapshot time, the size and the other claims of the group
//	.sha256        the checksum, for "sha256sum -c"; it is written last and commits the backup
//	.damaged       why the archive failed a check
//	.damaged-data  the hashed names of the files that were already damaged on the volume
//
// The bucket alone is sufficient to list, verify and restore its backups.
package backup

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// Snapshot is a volume's content at one point in time, in a directory that does not change.
type Snapshot struct {
	Dir   string
	At    time.Time
	Bytes int64 // total file size, if known
	// Unfrozen means that the files were read while the Pods could change them.
	Unfrozen bool

	position *changes.Position                            // set if the directory is in a new snapshot of a device
	device   io.ReaderAt                                  // as in mirror.View
	pace     func()                                       // as in mirror.View
	damage   func(context.Context) (damage.Report, error) // as in mirror.View; may be nil
	notices  []string                                     // about the whole group; only its first Snapshot has them
}

// Volumes provides access to this node's persistent volumes.
type Volumes interface {
	// Snapshot takes snapshots of a group of volumes at a single point in time, while their Pods
	// keep running. It calls use with the snapshots in the order of volumes.
	Snapshot(ctx context.Context, volumes []replication.Member, use func(context.Context, []Snapshot) error) error
	// Capture is like Snapshot, but passes the content of volumes[i] to dst[i] instead of copying it.
	// It also returns the point in time.
	Capture(
		ctx context.Context, volumes []replication.Member, dst []replication.Destination,
	) (*replication.Capture, time.Time, error)
	// Replicas is like Snapshot for this node's replicas of another node's volumes.
	Replicas(ctx context.Context, volumes []replication.Member, use func(context.Context, []Snapshot) error) error
	// Quarantined calls use with the named quarantined data of a volume.
	Quarantined(ctx context.Context, id, name string, use func(context.Context, Snapshot) error) error
	// Fill atomically creates a volume from the files that fill writes to an empty directory. room
	// is the available disk space in bytes.
	Fill(id string, fill func(dir string, room int64) error) error
}

// Config configures Backups.
type Config struct {
	Volumes Volumes
	// Mirrors is preferred to Volumes for a group that has only mirrored volumes. It may be nil.
	Mirrors Mirrors
	// Snapshots serves the sources that select a snapshot. It may be nil.
	Snapshots SnapshotReader
	// Images receives the restores that ask for a mirrored volume. It may be nil.
	Images Images
	// Dir stores the packSecrets of each volume, and the caches of mirrored volumes.
	Dir string
	// Format returns the cluster's stored format. If it is nil, any format may be written.
	Format func() uint32
	// Transport is used to reach buckets. If it is nil, a default transport is used that refuses to
	// connect to this host.
	Transport http.RoundTripper
	// RetryFor is passed to [s3bucket.Config].
	RetryFor time.Duration
	Now      func() time.Time // defaults to time.Now
	Logger   *slog.Logger
}

// Backups backs up and restores this node's volumes.
type Backups struct {
	cfg Config // with the defaults filled in
	log *slog.Logger

	mu   sync.Mutex      // guards busy
	busy map[string]bool // volumes with a backup in progress

	cacheMu sync.Mutex // held while a cache is written

	filling sync.Map // the source of each volume that is being restored from a bucket
	storing sync.Map // the Meter of each volume that is being backed up to a bucket
}

// New returns a Backups.
func New(cfg Config) *Backups {
	if cfg.Transport == nil {
		cfg.Transport = s3bucket.RemoteTransport()
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}

	return &Backups{
		cfg:  cfg,
		log:  cfg.Logger.With("component", "volumebackup"),
		busy: map[string]bool{},
	}
}

// ErrBusy is returned if a backup of the volume is already in progress.
var ErrBusy = errors.New("a backup of the volume is already in progress")

// lock prevents concurrent backups of one volume.
func (b *Backups) lock(volume string) (release func(), err error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.busy[volume] {
		return nil, ErrBusy
	}
	b.busy[volume] = true

	release = func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.busy, volume)
	}
	return release, nil
}

// snapshot calls use with the data that the first source selects for the whole group. The results of
// use are valid only if snapshot returns nil.
func (b *Backups) snapshot(
	ctx context.Context, sources []*skeinv1.BackupSource, use func(context.Context, []Snapshot) error,
) error {
	volumes := volumesOf(sources)
	if sources[0].GetAside() == backupsource.Replica {
		return b.cfg.Volumes.Replicas(ctx, volumes, func(ctx context.Context, replicas []Snapshot) error {
			for i := range replicas {
				replicas[i].Unfrozen = sources[0].GetUnfrozen()
			}
			return use(ctx, replicas)
		})
	}

	err := b.readMirrored(ctx, sources, func(snapshots []Snapshot) error { return use(ctx, snapshots) })
	if !errors.Is(err, mirror.ErrNoSnapshot) {
		return err
	}

	copyErr := b.cfg.Volumes.Snapshot(ctx, volumes, func(ctx context.Context, snapshots []Snapshot) error {
		snapshots[0].notices = fallbackNotices(err)
		for i, volume := range volumes {
			snapshots[i].damage = func(context.Context) (damage.Report, error) { return b.knownDamage(volume.ID), nil }
		}
		return use(ctx, snapshots)
	})
	return explainFallback(err, copyErr)
}

func volumesOf(sources []*skeinv1.BackupSource) []replication.Member {
	volumes := make([]replication.Member, len(sources))
	for i, src := range sources {
		volumes[i] = replication.Member{ID: src.GetVolume(), Generation: src.GetGeneration()}
	}
	return volumes
}

// quarantineName returns the name of the quarantined data that src selects, or "".
func quarantineName(src *skeinv1.BackupSource) string {
	if src.GetAside() == backupsource.Replica || selectsSnapshot(src) {
		return ""
	}
	return src.GetAside()
}

// metadata returns the description that is stored inside an archive of src.
func (b *Backups) metadata(src *skeinv1.BackupSource, id string, snapshot Snapshot) archive.About {
	about := archive.About{
		ID:       id,
		Volume:   src.GetVolume(),
		Claim:    src.GetClaim(),
		Moment:   snapshot.At.UTC(),
		Unfrozen: snapshot.Unfrozen,
		Remains:  quarantineName(src),
		Size:     src.GetSize(),
		Class:    src.GetStorageClass(),
		Manifest: src.GetManifest(),
	}
	return about
}
