// Package s3bucket is a small client for one bucket of an S3-compatible store. Every request has a
// progress deadline and is retried for minutes, an interrupted download resumes, every upload has a
// checksum, and removal frees space in versioned buckets.
package s3bucket

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync/atomic"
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
	// AddressingStyle selects whether the bucket is in the host name or in the path. It is empty, or
	// one of the Addressing constants.
	AddressingStyle string
	// Transport sends the requests. If nil, http.DefaultTransport is used. Agents must use
	// RemoteTransport.
	Transport http.RoundTripper
	// CABundle holds PEM certificates that replace the system's certificate authorities. It requires
	// that Transport is nil or an *http.Transport.
	CABundle []byte
	// RetryFor is how long a request is retried without progress. The default is five minutes. A
	// negative value disables retries.
	RetryFor time.Duration
	// Retrying, if not nil, is called before a failed request waits for its next attempt. It may be
	// called concurrently.
	Retrying func(err error, wait time.Duration)
}

// A Bucket is safe for concurrent use. Errors from the store are of type *Error.
type Bucket struct {
	name string
	core *minio.Core

	lookup    atomic.Int32 // a minio.BucketLookupType; BucketLookupAuto is 0
	maySwitch bool         // see switchToVirtual

	retryFor time.Duration
	retrying func(error, time.Duration)
	reached  atomic.Bool // the store has responded at least once
}

// Open returns a client for a bucket. It sends no request.
func Open(cfg Config) (*Bucket, error) {
	u, err := url.Parse(cmp.Or(cfg.Endpoint, "https://s3.amazonaws.com"))
	if err != nil || u.Host == "" || u.Scheme != "https" && u.Scheme != "http" || u.Path != "" && u.Path != "/" || u.User != nil {
		return nil, errors.New("the bucket endpoint must be a URL such as https://s3.example.com")
	}
	if cfg.Transport == nil {
		cfg.Transport = http.DefaultTransport
	}
	if len(cfg.CABundle) > 0 {
		if cfg.Transport, err = trusting(cfg.Transport, cfg.CABundle); err != nil {
			return nil, err
		}
	}

	b := &Bucket{name: cfg.Bucket, retryFor: cmp.Or(cfg.RetryFor, defaultRetryFor), retrying: cfg.Retrying}
	if err := b.setAddressing(cfg.AddressingStyle, u); err != nil {
		return nil, err
	}
	b.core, err = minio.NewCore(u.Host, &minio.Options{
		Creds:      credentials.NewStaticV4(cfg.AccessKey, cfg.SecretKey, cfg.SessionToken),
		Secure:     u.Scheme == "https",
		Region:     cfg.Region,
		Transport:  progressTransport{cfg.Transport},
		MaxRetries: 1, // the library ignores Retry-After, and cannot resume a download

		BucketLookupViaURL: b.addressing,
	})
	if err != nil {
		return nil, fmt.Errorf("open the bucket: %w", err)
	}
	return b, nil
}

// trusting returns a copy of base that trusts only the certificate authorities in bundle.
func trusting(base http.RoundTripper, bundle []byte) (http.RoundTripper, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(bundle) {
		return nil, errors.New("AWS_CA_BUNDLE contains no PEM certificate")
	}
	t, ok := base.(*http.Transport)
	if !ok {
		return nil, fmt.Errorf("a %T cannot use AWS_CA_BUNDLE", base)
	}
	t = t.Clone()
	if t.TLSClientConfig == nil {
		t.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	t.TLSClientConfig.RootCAs = roots
	return t, nil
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
	opt := minio.ListObjectsOptions{Prefix: prefix, Recursive: true}
	r := b.newRetrier("list", prefix)
	err := r.do(ctx, func(ctx context.Context) error {
		after := opt.StartAfter
		for o := range b.core.ListObjectsIter(ctx, b.name, opt) {
			if o.Err != nil {
				return o.Err
			}
			if o.Key > after { // a store may ignore StartAfter
				objects = append(objects, toObject(o))
				opt.StartAfter = o.Key
				r.progressed()
			}
		}
		return ctx.Err() // the iterator ends without an error when ctx is canceled
	})
	if err != nil {
		return nil, err
	}
	return objects, nil
}

// Stat describes an object. The error matches fs.ErrNotExist if the object does not exist.
func (b *Bucket) Stat(ctx context.Context, key string) (Object, error) {
	info, err := b.stat(ctx, key)
	return toObject(info), err
}

func (b *Bucket) stat(ctx context.Context, key string) (info minio.ObjectInfo, err error) {
	err = b.retry(ctx, "stat", key, func(ctx context.Context) (err error) {
		info, err = b.core.StatObject(ctx, b.name, key, minio.StatObjectOptions{})
		return err
	})
	return info, err
}
