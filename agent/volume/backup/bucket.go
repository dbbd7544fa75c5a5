package backup

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A bucket is what is there of one claim.
type bucket struct {
	target *skeinv1.BackupTarget
	client *minio.Client
}

// s3Tries is how often a request is made: the whole backup is tried again later.
const s3Tries = 3

func (b *Backups) open(t *skeinv1.BackupTarget) (*bucket, error) {
	at, err := url.Parse(cmp.Or(t.GetEndpoint(), "https://s3.amazonaws.com"))
	if err != nil || at.Host == "" || at.Scheme != "https" && at.Scheme != "http" || at.Path != "" && at.Path != "/" || at.User != nil {
		return nil, errors.New("the endpoint of the bucket is no URL like https://s3.example.com")
	}
	client, err := minio.New(at.Host, &minio.Options{
		Creds:  credentials.NewStaticV4(t.GetAccessKey(), t.GetSecretKey(), t.GetSessionToken()),
		Secure: at.Scheme == "https", Region: t.GetRegion(), Transport: b.transport, MaxRetries: s3Tries,
	})
	if err != nil {
		return nil, fmt.Errorf("open the bucket: %w", err)
	}
	return &bucket{target: t, client: client}, nil
}

// A stored is a backup in a bucket.
type stored struct {
	name
	key     string
	volume  string
	size    int64
	at      time.Time // by the clock of the store
	checked bool      // it was read back
}

func (s *stored) proto() *skeinv1.StoredBackup {
	return &skeinv1.StoredBackup{Id: s.id, Base: s.base, MomentUnixMs: timeOf(s.id).UnixMilli(), Size: s.size, Volume: s.volume}
}

// list lists the backups of a claim, oldest first, of one volume or of all that it ever had.
func (k *bucket) list(ctx context.Context, volume string) ([]*stored, error) {
	prefix := k.target.GetPrefix()
	if volume != "" {
		prefix += volume + "/"
	}
	ctx, cancel := context.WithCancel(ctx) // the listing ends with it
	defer cancel()
	var out []*stored
	sums := map[string]bool{}
	for o := range k.client.ListObjects(ctx, k.target.GetBucket(), minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		if o.Err != nil {
			return nil, k.failed("list the backups", o.Err)
		}
		if of, is := strings.CutSuffix(o.Key, sumSuffix); is {
			sums[of] = true
			continue
		}
		n, ok := parseName(path.Base(o.Key))
		if in := strings.TrimPrefix(path.Dir(o.Key), k.target.GetPrefix()); ok && !strings.Contains(in, "/") {
			out = append(out, &stored{name: n, key: o.Key, volume: in, size: o.Size, at: o.LastModified})
		}
	}
	for _, s := range out {
		s.checked = sums[s.key]
	}
	slices.SortFunc(out, func(a, b *stored) int { return strings.Compare(a.id, b.id) })
	return out, nil
}

// find returns a backup that was read back.
func find(list []*stored, id string) *stored {
	for _, s := range list {
		if s.id == id && s.checked {
			return s
		}
	}
	return nil
}

// read opens a backup: its archive, or the full one and that of the changes.
func (k *bucket) read(ctx context.Context, id string) (archives []io.Reader, end func(), err error) {
	list, err := k.list(ctx, "")
	if err != nil {
		return nil, nil, err
	}
	s := find(list, id)
	if s == nil {
		return nil, nil, fmt.Errorf("there is no backup %q in %s", id, k)
	}
	parts := []*stored{s}
	if s.base != "" {
		full := find(slices.DeleteFunc(slices.Clone(list), func(o *stored) bool { return o.volume != s.volume || o.base != "" }), s.base)
		if full == nil {
			return nil, nil, fmt.Errorf("%s has only what changed since %s, which is not in %s any more", id, s.base, k)
		}
		parts = []*stored{full, s}
	}
	var open []io.Closer
	end = func() {
		for _, o := range open {
			_ = o.Close() // it was read
		}
	}
	for _, p := range parts {
		o, err := k.client.GetObject(ctx, k.target.GetBucket(), p.key, minio.GetObjectOptions{})
		if err != nil {
			end()
			return nil, nil, k.failed("read the backup", err)
		}
		open = append(open, o)
		archives = append(archives, &opening{of: p, k: k, from: o})
	}
	return archives, end, nil
}

// An opening is a file of a bucket that is decrypted if need be. Nothing is asked of the store
// before it is read.
type opening struct {
	of   *stored
	k    *bucket
	from io.Reader
	r    io.Reader
}

func (o *opening) Read(b []byte) (int, error) {
	if o.r == nil {
		o.r = o.from
		if o.of.sealed {
			r, err := decrypt(o.k.target, o.from)
			if err != nil {
				return 0, o.k.failed("read the backup", err)
			}
			o.r = r
		}
	}
	n, err := o.r.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = o.k.failed("read the backup", err)
	}
	return n, err
}

// How an upload of unknown length is cut: a store takes 10,000 parts, and each is in memory.
const (
	minPart  = 16 << 20
	maxParts = 9000
)

// put stores a file of about that size, which is there whole or not at all.
func (k *bucket) put(ctx context.Context, key string, r io.Reader, about int64) error {
	_, err := k.client.PutObject(ctx, k.target.GetBucket(), key, r, -1, minio.PutObjectOptions{
		ContentType: "application/zstd", PartSize: uint64(max(minPart, about/maxParts)), NumThreads: 1, //nolint:gosec // not negative
	})
	return k.failed("write the backup", err)
}

// check marks a backup as read back, with its sum.
func (k *bucket) check(ctx context.Context, key string, sum []byte) error {
	line := hex.EncodeToString(sum) + "  " + path.Base(key) + "\n"
	_, err := k.client.PutObject(ctx, k.target.GetBucket(), key+sumSuffix, strings.NewReader(line), int64(len(line)), minio.PutObjectOptions{ContentType: "text/plain"})
	return k.failed("write the sum of the backup", err)
}

// remove removes a backup: first what makes it count.
func (k *bucket) remove(ctx context.Context, key string) error {
	for _, name := range []string{key + sumSuffix, key} {
		if err := k.client.RemoveObject(ctx, k.target.GetBucket(), name, minio.RemoveObjectOptions{}); err != nil {
			return k.failed("remove a backup", err)
		}
	}
	return nil
}

func (k *bucket) String() string {
	return "s3://" + k.target.GetBucket() + "/" + strings.TrimSuffix(k.target.GetPrefix(), "/")
}

// A StoreError is what came of a request to a bucket, with what to do about it.
type StoreError struct {
	Err  error
	Hint string
}

func (e *StoreError) Error() string { return e.Err.Error() }

// Remedy returns Hint.
func (e *StoreError) Remedy() string { return e.Hint }

// Unwrap returns Err.
func (e *StoreError) Unwrap() error { return e.Err }

var storeHints = map[string]string{
	minio.AccessDenied:      "the access key needs to list, read, write and delete there",
	"InvalidAccessKeyId":    "see AWS_ACCESS_KEY_ID in the Secret",
	"SignatureDoesNotMatch": "see AWS_SECRET_ACCESS_KEY in the Secret",
	minio.NoSuchBucket:      "make the bucket first, or see its name and AWS_ENDPOINT_URL",
	"QuotaExceeded":         "make room there, or keep backups for fewer days with the annotation skein.dev/backup-keep",
	"XMinioStorageFull":     "make room there, or keep backups for fewer days with the annotation skein.dev/backup-keep",
}

// failed says what was tried where. The text of the store is its own, the credentials are in
// none.
func (k *bucket) failed(what string, err error) error {
	if already := (*StoreError)(nil); err == nil || errors.As(err, &already) {
		return err
	}
	return &StoreError{Err: fmt.Errorf("%s in %s: %w", what, k, err), Hint: storeHints[minio.ToErrorResponse(err).Code]}
}
