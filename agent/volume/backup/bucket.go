package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/s3bucket"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A bucket is the directory in an S3 bucket that holds one claim's backups.
type bucket struct {
	target *skeinv1.BackupTarget
	client *s3bucket.Bucket
}

func (b *Backups) open(t *skeinv1.BackupTarget) (*bucket, error) {
	client, err := s3bucket.Open(s3bucket.Config{
		Endpoint: t.GetEndpoint(), Region: t.GetRegion(), Bucket: t.GetBucket(), Transport: b.transport, RetryFor: b.cfg.RetryFor,
		AccessKey: t.GetAccessKey(), SecretKey: t.GetSecretKey(), SessionToken: t.GetSessionToken(), CABundle: t.GetCaBundle(),
		Retrying: func(err error, wait time.Duration) {
			b.log.Warn("retrying a request to a backup bucket", "wait", wait, "err", err)
		},
	})
	if err != nil {
		return nil, err
	}
	return &bucket{target: t, client: client}, nil
}

func (k *bucket) String() string {
	return "s3://" + k.target.GetBucket() + "/" + strings.TrimSuffix(k.target.GetPrefix(), "/")
}

// stored is a backup in a bucket: an archive and the small files next to it.
type stored struct {
	name
	key    string // object key of the archive
	volume string
	size   int64     // archive size in bytes
	at     time.Time // by the S3 server's clock
	// files has the modification times of the backup's objects, by suffix.
	files  map[string]time.Time
	record *record // nil if the record is not loaded, or if an older build wrote the backup
}

func (s *stored) has(suffix string) bool {
	_, ok := s.files[suffix]
	return ok
}

// committed reports whether the backup is valid for use. The checksum is written last and removed
// first.
func (s *stored) committed() bool { return s.has(sumSuffix) }

func (s *stored) proto() *skeinv1.StoredBackup {
	out := &skeinv1.StoredBackup{Id: s.id, Base: s.base, MomentUnixMs: timeOf(s.id).UnixMilli(), Size: s.size, Volume: s.volume}
	if s.record != nil {
		out.MomentUnixMs = s.record.Moment.UnixMilli()
		out.Group = s.record.Group
	}
	return out
}

// list returns the backups of all volumes that the claim has had, sorted by ID. It includes
// backups that are not committed.
func (k *bucket) list(ctx context.Context) ([]*stored, error) {
	objects, err := k.client.List(ctx, k.target.GetPrefix())
	if err != nil {
		return nil, err
	}
	byKey := map[string]*stored{}
	for _, o := range objects {
		volume, n, suffix, ok := k.parseKey(o.Key)
		if !ok {
			continue
		}
		key := strings.TrimSuffix(o.Key, suffix)
		s := byKey[key]
		if s == nil {
			s = &stored{name: n, key: key, volume: volume, at: o.Modified, files: map[string]time.Time{}}
			byKey[key] = s
		}
		s.files[suffix] = o.Modified
		if suffix == archiveSuffix {
			s.size = o.Size
			s.at = o.Modified
		}
	}
	return slices.SortedFunc(maps.Values(byKey), func(a, b *stored) int {
		return strings.Compare(a.id+a.key, b.id+b.key)
	}), nil
}

// parseKey parses the key of any object that belongs to a backup. It returns false for other keys.
func (k *bucket) parseKey(key string) (volume string, n name, suffix string, ok bool) {
	rest, inDir := strings.CutPrefix(key, k.target.GetPrefix())
	volume, file, _ := strings.Cut(rest, "/")
	if ext := path.Ext(file); slices.Contains(suffixes, ext) {
		suffix = ext
	}
	n, ok = parseName(strings.TrimSuffix(file, suffix))
	return volume, n, suffix, ok && inDir
}

// find returns the committed backup with the given ID, or nil.
func find(list []*stored, id string) *stored {
	for _, s := range list {
		if s.id == id && s.committed() {
			return s
		}
	}
	return nil
}

// findFull returns a volume's committed full backup with the given ID, or nil.
func findFull(list []*stored, volume, id string) *stored {
	start, _ := slices.BinarySearchFunc(list, id, func(s *stored, id string) int { return strings.Compare(s.id, id) })
	for _, s := range list[start:] {
		if s.id != id {
			break
		}
		if s.volume == volume && s.base == "" && s.committed() {
			return s
		}
	}
	return nil
}

// chainOf returns the archives that are needed to restore s, in order. If one is missing, it
// returns a *damageError.
func chainOf(list []*stored, s *stored) ([]*stored, error) {
	if s.base == "" {
		return []*stored{s}, nil
	}
	full := findFull(list, s.volume, s.base)
	if full == nil {
		return nil, &damageError{backup: s, reason: "needs the full backup " + s.base + ", which is missing"}
	}
	return []*stored{full, s}, nil
}

// read opens and decrypts the archives of a backup. The caller must call end to close them.
func (k *bucket) read(ctx context.Context, id string) (archives []io.Reader, end func(), err error) {
	list, err := k.list(ctx)
	if err != nil {
		return nil, nil, err
	}
	s := find(list, id)
	if s == nil {
		return nil, nil, fmt.Errorf("backup %q not found in %s", id, k)
	}
	chain, err := chainOf(list, s)
	if err != nil {
		return nil, nil, err
	}
	downloads := k.download(ctx, chain)
	return downloads.readers(), downloads.close, nil
}

// maxSmallFile limits the size of the files next to an archive.
const maxSmallFile = 64 << 10

func (k *bucket) readSmall(ctx context.Context, key string) ([]byte, error) {
	r, err := k.client.Get(ctx, key)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, maxSmallFile))
}

// writeSmall writes one of the files next to the archive of s.
func (k *bucket) writeSmall(ctx context.Context, s *stored, suffix string, data []byte) error {
	s.files[suffix] = time.Time{} // the object may exist even if the request fails
	return k.client.Put(ctx, s.key+suffix, bytes.NewReader(data), 0)
}

// remove deletes the objects of a backup. It deletes the checksum first, so that a partly deleted
// backup is not committed.
func (k *bucket) remove(ctx context.Context, s *stored) error {
	for _, suffix := range suffixes {
		if !s.has(suffix) {
			continue
		}
		if err := k.client.Remove(ctx, s.key+suffix); err != nil {
			return err
		}
	}
	return nil
}

// isStoreError reports whether err comes from a failed S3 request. Such an error does not mean that
// a backup is damaged.
func isStoreError(err error) bool {
	var storeErr *s3bucket.Error
	return errors.As(err, &storeErr)
}
