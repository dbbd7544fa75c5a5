// Package s3bucket is a small client for one bucket of an S3-compatible store. Every request has a
// progress deadline, every upload has a checksum, and removal frees space in versioned buckets.
package s3bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// Config locates a bucket and holds its credentials.
type Config struct {
	Endpoint     string // a URL without a path; empty for Amazon S3
	Region       string // empty to ask the store
	Bucket       string
	AccessKey    string
	SecretKey    string
	SessionToken string
	// Transport sends the requests. If nil, http.DefaultTransport is used. Agents must use
	// RemoteTransport.
	Transport http.RoundTripper
}

// A Bucket is safe for concurrent use. Errors from the store are of type *Error.
type Bucket struct {
	name string
	core *minio.Core
}

// maxAttempts limits the attempts per request. Callers retry whole operations later.
const maxAttempts = 3

// Open returns a client for a bucket. It sends no request.
func Open(cfg Config) (*Bucket, error) {
	u, err := url.Parse(cmp.Or(cfg.Endpoint, "https://s3.amazonaws.com"))
	if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" || u.Path != "" && u.Path != "/" || u.User != nil {
		return nil, errors.New("the bucket endpoint must be a URL such as https://s3.example.com")
	}
	if cfg.Transport == nil {
		cfg.Transport = http.DefaultTransport
	}
	core, err := minio.NewCore(u.Host, &minio.Options{
		Creds:      credentials.NewStaticV4(cfg.AccessKey, cfg.SecretKey, cfg.SessionToken),
		Secure:     u.Scheme == "https",
		Region:     cfg.Region,
		Transport:  progressTransport{cfg.Transport},
		MaxRetries: maxAttempts,
	})
	if err != nil {
		return nil, fmt.Errorf("open the bucket: %w", err)
	}
	return &Bucket{name: cfg.Bucket, core: core}, nil
}

// An Object describes a stored object.
type Object struct {
	Key      string
	Size     int64
	ETag     string
	Modified time.Time // by the store's clock
}

func toObject(o minio.ObjectInfo) Object {
	return Object{Key: o.Key, Size: o.Size, ETag: o.ETag, Modified: o.LastModified}
}

// List returns all objects whose keys start with prefix.
func (b *Bucket) List(ctx context.Context, prefix string) ([]Object, error) {
	var objects []Object
	for o := range b.core.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: prefix, Recursive: true}) {
		if o.Err != nil {
			return nil, b.wrap("list", prefix, o.Err)
		}
		objects = append(objects, toObject(o))
	}
	// The iterator ends without an error when ctx is canceled.
	if err := ctx.Err(); err != nil {
		return nil, b.wrap("list", prefix, err)
	}
	return objects, nil
}

// Stat describes an object. The error matches fs.ErrNotExist if the object does not exist.
func (b *Bucket) Stat(ctx context.Context, key string) (Object, error) {
	info, err := b.core.StatObject(ctx, b.name, key, minio.StatObjectOptions{})
	return toObject(info), b.wrap("stat", key, err)
}

// Get opens an object for reading. The error matches fs.ErrNotExist if the object does not exist.
// The caller may pause between reads for any length of time.
func (b *Bucket) Get(ctx context.Context, key string) (io.ReadCloser, error) {
	body, _, _, err := b.core.GetObject(ctx, b.name, key, minio.GetObjectOptions{})
	if err != nil {
		return nil, b.wrap("read", key, err)
	}
	return &download{ReadCloser: body, bucket: b, key: key}, nil
}

type download struct {
	io.ReadCloser
	bucket *Bucket
	key    string
}

func (d *download) Read(p []byte) (int, error) {
	n, err := d.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		return n, io.EOF
	}
	return n, d.bucket.wrap("read", d.key, err)
}
