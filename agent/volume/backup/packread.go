package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"filippo.io/age"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

const (
	// manifestFile is the clusterbackup.Record. It is written last, and commits a backup in packs.
	manifestFile = "backup.json"
	// identityFile decrypts the key of a backup whose Secret had no key.
	identityFile = "identity.txt"
)

// store returns the store that has a volume's backups in packs.
func (d *directory) store(volume string) (*clusterbackup.Bucket, error) {
	location := url.URL{Scheme: "s3", Host: d.target.GetBucket(), Path: "/" + d.target.GetPrefix() + volume}
	return clusterbackup.OpenBucket(location.String(), d.config)
}

// newPacked returns a backup in packs without any objects. name is a valid ID of package clusterbackup.
func (d *directory) newPacked(volume, name string) *storedBackup {
	return &storedBackup{
		key:    d.target.GetPrefix() + volume + "/" + name + "/" + manifestFile,
		volume: volume,
		id:     name[:len(idLayout)],
		packed: name,
		files:  map[string]time.Time{},
	}
}

// The labels of a manifest have the fields of a record.
const (
	labelMoment    = "moment"
	labelDue       = "due"
	labelPrevious  = "previous"
	labelGroup     = "group"
	labelDataBytes = "dataBytes"
)

func (r *record) labels() map[string]string {
	return map[string]string{
		labelMoment:    r.Moment.Format(time.RFC3339Nano),
		labelDue:       r.Due,
		labelPrevious:  r.Previous,
		labelGroup:     strings.Join(r.Group, " "),
		labelDataBytes: strconv.FormatInt(r.DataBytes, 10),
	}
}

// setManifest describes a backup in packs. It ignores invalid labels, because no restore needs them.
func (s *storedBackup) setManifest(manifest *clusterbackup.Record) {
	labels := manifest.Labels
	moment, err := time.Parse(time.RFC3339Nano, labels[labelMoment])
	if err != nil {
		moment = timeOf(s.id)
	}
	dataBytes, _ := strconv.ParseInt(labels[labelDataBytes], 10, 64)

	s.manifest = manifest
	s.size = manifest.Added()
	s.record = &record{
		Moment:    moment,
		Due:       labels[labelDue],
		Previous:  labels[labelPrevious],
		Group:     strings.Fields(labels[labelGroup]),
		DataBytes: dataBytes,
		Unfrozen:  len(manifest.Unfrozen) > 0,
	}
}

// setListed describes a backup in packs, and returns a *damageError if its listing has a problem.
func (s *storedBackup) setListed(listed *clusterbackup.Listed) error {
	if errors.Is(listed.Err, clusterbackup.ErrUnfinished) {
		return errRemoved
	}
	if listed.Record != nil && listed.Record.Packs == nil {
		return &damageError{backup: s, reason: damagedPrefix + manifestFile + " names no set of packs"}
	}
	if listed.Record != nil {
		s.setManifest(listed.Record)
	}

	err := s.explain(listed.Err)
	if err != nil && asDamage(err) == nil {
		return &damageError{backup: s, reason: "cannot be read: " + listed.Err.Error()}
	}
	return err
}

// explain converts the errors of package clusterbackup to those of this package.
func (s *storedBackup) explain(err error) error {
	var damaged *clusterbackup.DamagedError
	switch {
	case errors.As(err, &damaged):
		return &damageError{backup: s, reason: damagedPrefix + damaged.Reason}
	case errors.Is(err, clusterbackup.ErrWrongKey):
		return ErrKey
	}
	return err
}

// findPacked looks up a backup in the listing of its store.
func (d *directory) findPacked(ctx context.Context, backup *storedBackup) (*clusterbackup.Listed, error) {
	store, err := d.store(backup.volume)
	if err != nil {
		return nil, err
	}
	return clusterbackup.Find(ctx, store, backup.packed)
}

// listPacked returns the listings of the backups in packs. It lists each store once.
func (d *directory) listPacked(ctx context.Context, list []*storedBackup) (map[*storedBackup]*clusterbackup.Listed, error) {
	byVolume := map[string]map[string]*storedBackup{}
	for _, backup := range list {
		if !backup.isPacked() {
			continue
		}
		if byVolume[backup.volume] == nil {
			byVolume[backup.volume] = map[string]*storedBackup{}
		}
		byVolume[backup.volume][backup.packed] = backup
	}

	listings := map[*storedBackup]*clusterbackup.Listed{}
	for volume, backups := range byVolume {
		store, err := d.store(volume)
		if err != nil {
			return nil, err
		}
		all, err := clusterbackup.List(ctx, store)
		if err != nil {
			return nil, err
		}

		for _, listed := range all {
			if backup := backups[listed.ID]; backup != nil {
				listings[backup] = listed
			}
		}
	}
	return listings, nil
}

// A packedDownload reads the archive of a backup in packs.
type packedDownload struct {
	io.ReadCloser

	done, total atomic.Int64
	started     atomic.Bool // Read has been called
}

func (p *packedDownload) Read(b []byte) (int, error) {
	p.started.Store(true)
	return p.ReadCloser.Read(b)
}

func (p *packedDownload) readers() []io.Reader { return []io.Reader{p} }

// progress ignores what was read ahead for a restore that has not started to write.
func (p *packedDownload) progress() (done, total int64) {
	if !p.started.Load() {
		return 0, p.total.Load()
	}
	return p.done.Load(), p.total.Load()
}

func (p *packedDownload) close() { p.Close() }

// downloadPacked opens a backup whose manifest is set. It may return ErrKey or a *damageError.
func (d *directory) downloadPacked(ctx context.Context, backup *storedBackup) (*packedDownload, error) {
	store, err := d.store(backup.volume)
	if err != nil {
		return nil, err
	}
	identities, err := d.identitiesFor(ctx, store, backup)
	if err != nil {
		return nil, err
	}
	opened, err := clusterbackup.Open(ctx, store, backup.manifest, identities)
	if err != nil {
		return nil, backup.explain(err)
	}

	parts := opened.Contents.Of(clusterbackup.Volumes)
	if len(parts) != 1 {
		return nil, &damageError{backup: backup, reason: fmt.Sprintf("cannot be restored: it has %d volumes", len(parts))}
	}

	download := &packedDownload{}
	opened.Progress = func(done, total int64) {
		download.done.Store(done)
		download.total.Store(total)
	}
	download.ReadCloser, err = opened.Read(ctx, parts[0])
	if err != nil {
		return nil, backup.explain(err)
	}
	return download, nil
}

// identitiesFor returns the identity that is stored beside a backup, or else the target's keys.
func (d *directory) identitiesFor(ctx context.Context, store clusterbackup.Store, backup *storedBackup) ([]age.Identity, error) {
	stored, err := clusterbackup.ReadFile(ctx, store, backup.manifest, identityFile)
	if err != nil {
		return nil, backup.explain(err)
	}
	if stored != nil {
		identities, err := age.ParseIdentities(bytes.NewReader(stored))
		if err != nil {
			return nil, &damageError{backup: backup, reason: "cannot be restored: " + identityFile + " is invalid"}
		}
		return identities, nil
	}

	identities, err := parseIdentities(d.target)
	if err == nil && len(identities) == 0 {
		return nil, ErrKey
	}
	return identities, err
}
