package s3bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/minio/minio-go/v7"
)

var errShort = fmt.Errorf("the object ends before the requested range: %w", io.ErrUnexpectedEOF)

// Get opens an object for reading. The error matches fs.ErrNotExist if the object does not exist.
// The caller may pause between reads for any length of time. An interrupted download resumes, and
// fails with ErrChanged if the object has been replaced.
func (b *Bucket) Get(ctx context.Context, key string) (io.ReadCloser, error) {
	return b.download(ctx, key, 0, unknownEnd)
}

// GetRange is like Get, but reads length bytes starting at offset. The error matches
// io.ErrUnexpectedEOF if the object is too short.
func (b *Bucket) GetRange(ctx context.Context, key string, offset, length int64) (io.ReadCloser, error) {
	switch {
	case offset < 0 || length < 0 || offset+length < 0:
		return nil, b.wrap("read", key, fmt.Errorf("invalid range of %d bytes at offset %d", length, offset))
	case length == 0:
		return http.NoBody, nil
	}
	return b.download(ctx, key, offset, offset+length)
}

const unknownEnd = -1

// A download reads the bytes from offset to end, with as many requests as it takes.
type download struct {
	*retrier
	ctx         context.Context
	offset, end int64

	first   *minio.ObjectInfo // from the first response
	body    io.ReadCloser     // of the current request
	attempt *attempt          // of the current request
	err     error
}

func (b *Bucket) download(ctx context.Context, key string, offset, end int64) (io.ReadCloser, error) {
	d := &download{retrier: b.newRetrier("read", key), ctx: ctx, offset: offset, end: end}
	if err := d.do(ctx, d.open); err != nil {
		return nil, err
	}
	return d, nil
}

// open requests the remaining bytes.
func (d *download) open(ctx context.Context) error {
	var opt minio.GetObjectOptions
	switch {
	case d.end != unknownEnd:
		opt.Set("Range", fmt.Sprintf("bytes=%d-%d", d.offset, d.end-1))
	case d.offset > 0:
		opt.Set("Range", fmt.Sprintf("bytes=%d-", d.offset))
	}
	body, info, header, err := d.bucket.core.GetObject(ctx, d.bucket.name, d.key, opt)
	switch unsatisfiable := minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable; {
	case unsatisfiable && d.first != nil:
		return ErrChanged
	case unsatisfiable:
		return errShort
	case err != nil:
		return err
	}
	if err := d.accept(body, &info, header.Get("Content-Range")); err != nil {
		body.Close()
		return err
	}
	d.body = body
	d.attempt = attemptOf(ctx)
	return nil
}

// accept checks that a response continues the download, and advances body to the offset.
func (d *download) accept(body io.Reader, info *minio.ObjectInfo, contentRange string) error {
	var start int64
	size := info.Size // of the whole object; negative if unknown
	if contentRange != "" {
		var last int64
		if n, _ := fmt.Sscanf(contentRange, "bytes %d-%d/%d", &start, &last, &size); n < 2 || start > d.offset {
			return fmt.Errorf("unexpected Content-Range %.80q", contentRange)
		} else if n == 2 {
			size = unknownEnd
		}
	}
	switch {
	case d.first == nil:
		d.first = info
	case info.ETag != d.first.ETag, info.ETag == "" && !info.LastModified.Equal(d.first.LastModified):
		return ErrChanged
	}
	if d.end == unknownEnd && size >= 0 {
		d.end = size
	}
	if size >= 0 && size < d.end {
		return errShort
	}
	_, err := io.CopyN(io.Discard, body, d.offset-start) // a proxy may ignore the range
	return err
}

func (d *download) Read(p []byte) (int, error) {
	for d.err == nil && len(p) > 0 {
		if d.offset == d.end {
			return 0, io.EOF
		}
		if d.end != unknownEnd {
			p = p[:min(int64(len(p)), d.end-d.offset)]
		}
		n, err := d.body.Read(p)
		d.offset += int64(n)
		if n > 0 {
			d.progressed()
		}
		switch {
		case err == nil, d.offset == d.end:
			return n, nil
		case errors.Is(err, io.EOF) && d.end == unknownEnd:
			d.err = io.EOF
		default:
			d.err = d.resume(err)
		}
		if n > 0 {
			return n, nil
		}
	}
	return 0, d.err
}

// resume replaces a response that has failed.
func (d *download) resume(cause error) error {
	d.body.Close()
	if errors.Is(cause, io.EOF) {
		cause = io.ErrUnexpectedEOF
	}
	d.attempt.connectionErr = cause
	if err := d.backOff(d.ctx, d.attempt, cause); err != nil {
		return err
	}
	return d.do(d.ctx, d.open)
}

func (d *download) Close() error { return d.body.Close() }
