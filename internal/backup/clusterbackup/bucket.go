package clusterbackup

import (
	"context"
	"errors"
	"io"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/backup/s3bucket"
)

// A Bucket is a Store under a prefix of an S3 bucket.
type Bucket struct {
	client *s3bucket.Bucket
	name   string
	prefix string // empty, or ends with a slash
}

// OpenBucket returns the Store at s3://BUCKET/PREFIX. It ignores cfg.Bucket, and sends no request.
func OpenBucket(location string, cfg s3bucket.Config) (*Bucket, error) {
	u, err := url.Parse(location)
	if err != nil || u.Scheme != "s3" || u.Host == "" || u.Port() != "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return nil, errors.New("a bucket must be given as s3://BUCKET/PREFIX; set the server's address in AWS_ENDPOINT_URL")
	}
	cfg.Bucket = u.Host
	client, err := s3bucket.Open(cfg)
	if err != nil {
		return nil, err
	}
	b := &Bucket{client: client, name: u.Host}
	if prefix := strings.Trim(path.Clean("/"+u.Path), "/"); prefix != "" {
		b.prefix = prefix + "/"
	}
	return b, nil
}

// String returns the location in a canonical form.
func (b *Bucket) String() string {
	u := url.URL{Scheme: "s3", Host: b.name, Path: strings.TrimSuffix("/"+b.prefix, "/")}
	return u.String()
}

// Put implements Store.
func (b *Bucket) Put(ctx context.Context, name string, r io.Reader, sizeHint int64) error {
	return b.client.Put(ctx, b.prefix+name, r, sizeHint)
}

// Open implements Store.
func (b *Bucket) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.client.Get(ctx, b.prefix+name)
}

// OpenRange implements Store.
func (b *Bucket) OpenRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	return b.client.GetRange(ctx, b.prefix+name, offset, length)
}

// List implements Store.
func (b *Bucket) List(ctx context.Context) ([]Entry, error) {
	objects, err := b.client.List(ctx, b.prefix)
	if err != nil {
		return nil, err
	}
	out := make([]Entry, len(objects))
	for i, o := range objects {
		out[i] = Entry{Name: strings.TrimPrefix(o.Key, b.prefix), Size: o.Size, Modified: o.Modified}
	}
	return out, nil
}

// Remove implements Store.
func (b *Bucket) Remove(ctx context.Context, name string) error {
	return b.client.Remove(ctx, b.prefix+name)
}

// Reclaim frees space that List does not show. It aborts uploads that a crash interrupted. It also
// deletes the object versions that remain of removed backups, because their Object Lock may have
// expired by now. It deletes versions only of backups that are older than keep and belong to the
// same schedule as the backup latest.
func (b *Bucket) Reclaim(ctx context.Context, latest string, now time.Time, keep time.Duration) error {
	olderThan := func(key string, age time.Duration) bool {
		id := path.Dir(strings.TrimPrefix(key, b.prefix))
		started, err := TimeOf(id)
		return IsID(id) && err == nil && now.Sub(started) > age
	}
	err := b.client.AbortUploads(ctx, b.prefix, func(key string, _ time.Time) bool { return olderThan(key, abandonedAfter) })
	if err != nil {
		return err
	}
	return b.client.Purge(ctx, b.prefix, func(key string) bool {
		if catalogPattern.MatchString(strings.TrimPrefix(key, b.prefix)) {
			return true
		}
		return IsID(latest) && olderThan(key, keep) && strings.HasSuffix(path.Dir(key), latest[len(idTime):])
	})
}
