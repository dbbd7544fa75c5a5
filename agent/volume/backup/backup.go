// Package backup saves volumes of this machine and brings them back: to a stream, which a
// person keeps, and to a bucket of an S3 store. When the next backup is due, who may ask for one
// and which volume a claim has is decided elsewhere.
//
// In a bucket each backup is one file that is whole or not there,
//
//	PREFIX/NAMESPACE/CLAIM/VOLUME/2026-12-20T030000Z-full.tar.zst
//	PREFIX/NAMESPACE/CLAIM/VOLUME/2026-12-21T030000Z-changes-of-2026-12-20T030000Z.tar.zst
//
// with .age at its end if it is encrypted. Up to three small files have the same name and a suffix:
//
//	.json     the record: the time of the data, the size, the key and the other claims of the group
//	.sha256   the checksum, for "sha256sum -c"; it is written last, and makes the backup count
//	.damaged  why the archive failed a check
//
// A bucket alone has all that is needed to list, check and restore its backups.
package backup

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/s3bucket"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A Moment is a volume as it was at one time, in a folder that nobody changes.
type Moment struct {
	Dir   string
	At    time.Time
	Bytes int64 // of its files, as far as it is known
}

// Volumes are the persistent volumes of this machine.
type Volumes interface {
	// Moment calls use with the volumes of a group as of one point in time, in the order given,
	// while their Pods keep running.
	Moment(ctx context.Context, volumes []replication.Member, use func(context.Context, []Moment) error) error
	// Aside calls use with what an earlier owner of a volume has left under a name.
	Aside(ctx context.Context, id, name string, use func(context.Context, Moment) error) error
	// Fill makes a volume of what fill puts into an empty folder: whole, or not at all. fill is
	// told how many bytes the disk takes.
	Fill(id string, fill func(dir string, room int64) error) error
}

func members(sources ...*skeinv1.BackupSource) []replication.Member {
	out := make([]replication.Member, len(sources))
	for i, src := range sources {
		out[i] = replication.Member{ID: src.GetVolume(), Generation: src.GetGeneration()}
	}
	return out
}

// Config is what Backups need.
type Config struct {
	Volumes Volumes
	// Dir keeps what was in the last full backup of each volume.
	Dir string
	// Transport reaches buckets; nil: as this machine reaches others, and never itself.
	Transport http.RoundTripper
	// Compatible reports whether some node runs a build that reads only archive.CompatibleFormat.
	// It may be nil.
	Compatible func() bool
	Now        func() time.Time // nil: time.Now
	Logger     *slog.Logger
}

// Backups saves volumes of this machine and brings them back.
type Backups struct {
	cfg Config
	log *slog.Logger

	transport http.RoundTripper
	now       func() time.Time

	mu   sync.Mutex
	busy map[string]bool // volumes that are being stored
}

// New returns the backups of this machine.
func New(cfg Config) *Backups {
	b := &Backups{cfg: cfg, log: cfg.Logger.With("component", "volumebackup"), transport: cfg.Transport, busy: map[string]bool{}}
	if b.transport == nil {
		b.transport = s3bucket.RemoteTransport()
	}
	if b.now = cfg.Now; b.now == nil {
		b.now = time.Now
	}
	return b
}

// ErrBusy says that a backup of the volume is being made already.
var ErrBusy = errors.New("a backup of it is being made already")

func (b *Backups) about(src *skeinv1.BackupSource, id string, at time.Time) archive.About {
	about := archive.About{
		ID: id, Volume: src.GetVolume(), Claim: src.GetClaim(), Moment: at.UTC(), Remains: src.GetAside(),
		Size: src.GetSize(), Class: src.GetStorageClass(), Manifest: src.GetManifest(),
	}
	if b.cfg.Compatible != nil && b.cfg.Compatible() {
		about.Format = archive.CompatibleFormat
	}
	return about
}

// take keeps two backups of one volume from being made at once.
func (b *Backups) take(volume string) (release func(), err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.busy[volume] {
		return nil, ErrBusy
	}
	b.busy[volume] = true
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.busy, volume)
	}, nil
}
