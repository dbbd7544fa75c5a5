package s3bucket

import (
	"bytes"
	"context"
	"crypto/md5" //nolint:gosec // G501: for the header Content-MD5
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/skein-dev/skein/internal/signals/interrupt"
)

const (
	minPartSize      = 16 << 20
	maxFirstPartSize = 128 << 20 // the size hint may be far too large
	// Stores accept at most 10,000 parts, and some require the parts to have equal size. The part
	// size therefore grows only after plannedParts parts, which means that the size hint was too
	// small.
	plannedParts  = 8000
	partsPerSize  = 500
	firstReadSize = 64 << 10
	abortTimeout  = 10 * time.Second
)

// Put stores the contents of r under key, completely or not at all. sizeHint is an estimate of the
// length, or 0 if it is unknown. Without a hint, an object can be at most 360 GiB. Put holds one
// part in memory. A part is 16 MiB for objects of up to 125 GiB. An error from r is returned
// unwrapped.
//
// Each request has a known length and a Content-MD5 header, because buckets with Object Lock
// require a checksum, and Google's endpoint rejects streaming signatures and trailing checksums.
func (b *Bucket) Put(ctx context.Context, key string, r io.Reader, sizeHint int64) error {
	partSize := int(min(max(minPartSize, sizeHint/plannedParts), maxFirstPartSize))
	part, err := readPart(r, nil, partSize)
	if err != nil {
		return err
	}
	if len(part) < partSize {
		md5Sum, shaSum := checksums(part)
		return b.retry(ctx, "write", key, func(ctx context.Context) error {
			_, err := b.core.PutObject(ctx, b.name, key, bytes.NewReader(part), int64(len(part)), md5Sum, shaSum,
				minio.PutObjectOptions{DisableContentSha256: true})
			return err
		})
	}
	upload := multipart{key: key, mark: rand.Text()}
	err = b.retry(ctx, "write", key, func(ctx context.Context) (err error) {
		upload.id, err = b.core.NewMultipartUpload(ctx, b.name, key, minio.PutObjectOptions{UserMetadata: map[string]string{markHeader: upload.mark}})
		return err
	})
	if err != nil {
		return err
	}
	if err := b.putParts(ctx, upload, part, r); err != nil {
		ctx, cancel := interrupt.Cleanup(ctx, abortTimeout)
		defer cancel()
		_ = b.core.AbortMultipartUpload(ctx, b.name, key, upload.id) // AbortUploads tries again later
		return err
	}
	return nil
}

// A multipart is an upload in progress.
type multipart struct {
	key, id string
	mark    string // random; stored with the object, to recognize it if a response is lost
}

const markHeader = "X-Amz-Meta-Upload"

// putParts uploads part, which is full, followed by the rest of r, and completes the upload.
func (b *Bucket) putParts(ctx context.Context, upload multipart, part []byte, r io.Reader) error {
	var parts []minio.CompletePart
	for size := len(part); len(part) > 0; {
		number := len(parts) + 1
		md5Sum, shaSum := checksums(part)
		var done minio.ObjectPart
		err := b.retry(ctx, "write", upload.key, func(ctx context.Context) (err error) {
			done, err = b.core.PutObjectPart(ctx, b.name, upload.key, upload.id, number, bytes.NewReader(part), int64(len(part)),
				minio.PutObjectPartOptions{Md5Base64: md5Sum, Sha256Hex: shaSum, DisableContentSha256: true})
			return err
		})
		if err != nil {
			return err
		}
		parts = append(parts, minio.CompletePart{PartNumber: number, ETag: done.ETag})
		if len(part) < size {
			break
		}
		if number >= plannedParts && number%partsPerSize == 0 {
			size *= 2
		}
		if part, err = readPart(r, part, size); err != nil {
			return err
		}
	}
	return b.complete(ctx, upload, parts)
}

// complete turns the parts of an upload into its object. A store that has already done so for an
// earlier attempt no longer has the upload, and rejects the request.
func (b *Bucket) complete(ctx context.Context, upload multipart, parts []minio.CompletePart) error {
	err := b.retry(ctx, "write", upload.key, func(ctx context.Context) error {
		_, err := b.core.CompleteMultipartUpload(ctx, b.name, upload.key, upload.id, parts, minio.PutObjectOptions{})
		return err
	})
	if refused(err) {
		if stored, statErr := b.stat(ctx, upload.key); statErr == nil && stored.Metadata.Get(markHeader) == upload.mark {
			return nil
		}
	}
	return err
}

// readPart reads size bytes, or fewer at the end of r, reusing buf. It does not use io.ReadFull,
// because that function returns io.ErrUnexpectedEOF both at the end of r and when r fails with that
// error.
func readPart(r io.Reader, buf []byte, size int) ([]byte, error) {
	if buf == nil {
		buf = make([]byte, 0, firstReadSize) // most objects are small
	}
	for buf = buf[:0]; len(buf) < size; {
		if len(buf) == cap(buf) {
			buf = append(make([]byte, 0, size), buf...)
		}
		n, err := r.Read(buf[len(buf):min(cap(buf), size)])
		buf = buf[:len(buf)+n]
		if err == io.EOF { // a wrapped EOF is a failure of the source
			break
		}
		if err != nil {
			return nil, err
		}
	}
	return buf, nil
}

func checksums(data []byte) (md5Base64, sha256Hex string) {
	m := md5.Sum(data) //nolint:gosec // G401: for the header Content-MD5
	s := sha256.Sum256(data)
	return base64.StdEncoding.EncodeToString(m[:]), hex.EncodeToString(s[:])
}

// AbortUploads aborts the unfinished multipart uploads under prefix for which stale returns true.
// Stores charge for the parts of such uploads but do not list them as objects. AbortUploads does
// nothing if the store does not support or permit listing uploads.
func (b *Bucket) AbortUploads(ctx context.Context, prefix string, stale func(key string, started time.Time) bool) error {
	const pageSize = 1000
	for scope, keyMarker, idMarker := prefix, "", ""; ; {
		var page minio.ListMultipartUploadsResult
		err := b.retry(ctx, "list uploads in", prefix, func(ctx context.Context) (err error) {
			page, err = b.core.ListMultipartUploads(ctx, b.name, scope, keyMarker, idMarker, "", pageSize)
			return err
		})
		if refused(err) {
			return nil
		}
		if err != nil {
			return err
		}
		if len(page.Uploads) == 0 && keyMarker == "" && scope != "" {
			scope = "" // MinIO lists the uploads of one key or of the whole bucket, but not of a prefix
			continue
		}
		for _, u := range page.Uploads {
			if !strings.HasPrefix(u.Key, prefix) || !stale(u.Key, u.Initiated) {
				continue
			}
			err := b.retry(ctx, "abort the upload of", u.Key, func(ctx context.Context) error {
				return b.core.AbortMultipartUpload(ctx, b.name, u.Key, u.UploadID)
			})
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		if !page.IsTruncated || page.NextKeyMarker == keyMarker && page.NextUploadIDMarker == idMarker {
			return nil
		}
		keyMarker = page.NextKeyMarker
		idMarker = page.NextUploadIDMarker
	}
}
