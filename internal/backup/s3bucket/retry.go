package s3bucket

import (
	"context"
	"crypto/tls"
	"encoding/xml"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/skein-dev/skein/internal/network/outward"
)

const (
	defaultRetryFor = 5 * time.Minute
	// connectRetryFor applies while the store has never responded, because an address that accepts no
	// connection is then most likely mistyped.
	connectRetryFor = 3 * time.Second
	firstBackoff    = 250 * time.Millisecond
	maxBackoff      = 20 * time.Second
	// maxRetryAfter is the longest Retry-After that a request waits for. With a longer one, it fails.
	maxRetryAfter = 15 * time.Minute
)

var errGaveUp = errors.New("gave up")

// An attempt holds the facts about a request that the library does not return. The transport sets
// them, on the goroutine that sends the request and reads its response.
type attempt struct {
	responded     bool
	retryAfter    time.Duration
	connectionErr error // from sending the request or reading the response
}

type attemptKey struct{}

// attemptOf returns the attempt that a request belongs to. It is never nil.
func attemptOf(ctx context.Context) *attempt {
	if a, ok := ctx.Value(attemptKey{}).(*attempt); ok {
		return a
	}
	return &attempt{}
}

// retryAfter returns the delay in a Retry-After header, or 0. A date is compared with the store's
// clock if the response has it.
func retryAfter(h http.Header) time.Duration {
	value := h.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
		return time.Duration(seconds) * time.Second
	}
	at, err := http.ParseTime(value)
	if err != nil {
		return 0
	}
	now, err := http.ParseTime(h.Get("Date"))
	if err != nil {
		now = time.Now()
	}
	return max(0, at.Sub(now))
}

// A retrier repeats the requests of one operation.
type retrier struct {
	bucket  *Bucket
	op, key string

	failures int       // since the last progress
	since    time.Time // of the first of those failures
	switched bool      // a request was repeated in the virtual-hosted style
}

func (b *Bucket) newRetrier(op, key string) *retrier { return &retrier{bucket: b, op: op, key: key} }

// retry calls request until it succeeds, fails permanently, or has failed for too long.
func (b *Bucket) retry(ctx context.Context, op, key string, request func(context.Context) error) error {
	return b.newRetrier(op, key).do(ctx, request)
}

func (r *retrier) progressed() { r.failures = 0 }

func (r *retrier) do(ctx context.Context, request func(context.Context) error) error {
	for {
		a := &attempt{}
		err := request(context.WithValue(ctx, attemptKey{}, a))
		if a.responded {
			r.bucket.reached.Store(true)
		}
		if err == nil {
			return nil
		}
		if !r.switched && r.bucket.switchToVirtual(err) {
			r.switched = true
			continue
		}
		if err := r.backOff(ctx, a, err); err != nil {
			return err
		}
	}
}

// backOff waits until the next attempt is due. If there is none, it returns the final error.
func (r *retrier) backOff(ctx context.Context, a *attempt, err error) error {
	b := r.bucket
	if ctx.Err() != nil {
		return b.wrap(r.op, r.key, err)
	}
	if a.connectionErr != nil { // the library replaces some of these errors with text
		err = a.connectionErr
	}
	limit := r.limit(a, err)
	if limit <= 0 {
		return b.wrap(r.op, r.key, err)
	}

	r.failures++
	if r.failures == 1 {
		r.since = time.Now()
	}
	if failing := time.Since(r.since); failing >= limit {
		return b.wrap(r.op, r.key, fmt.Errorf("%w after %s: %w", errGaveUp, failing.Round(time.Second), err))
	}
	if a.retryAfter > maxRetryAfter {
		return b.wrap(r.op, r.key, fmt.Errorf("%w because the S3 server requests a delay of %s: %w", errGaveUp, a.retryAfter, err))
	}
	backoff := min(firstBackoff<<min(r.failures-1, 10), maxBackoff)
	wait := max(backoff/2+rand.N(backoff/2), a.retryAfter)
	if b.retrying != nil {
		b.retrying(b.wrap(r.op, r.key, err), wait)
	}
	select {
	case <-time.After(wait):
		return nil
	case <-ctx.Done():
		return b.wrap(r.op, r.key, fmt.Errorf("%w; the last attempt failed: %w", ctx.Err(), err))
	}
}

// limit returns for how long a failure is retried, or 0 if it is permanent.
func (r *retrier) limit(a *attempt, err error) time.Duration {
	var (
		response    minio.ErrorResponse
		syntax      *xml.SyntaxError
		certificate *tls.CertificateVerificationError
		notTLS      tls.RecordHeaderError
		dns         *net.DNSError
	)
	reached := r.bucket.reached.Load()
	switch {
	case errors.As(err, &response):
		// The library has noted the bucket's actual region, and uses it for the next attempt.
		wrongRegion := response.Region != "" && r.failures == 0 &&
			(response.Code == minio.AuthorizationHeaderMalformed || response.Code == minio.InvalidRegion)
		if !isTransient(response) && !wrongRegion {
			return 0
		}
	case errors.As(err, &syntax): // a response was cut short
	case a.connectionErr == nil, errors.As(err, &certificate), errors.Is(err, outward.ErrLocalAddress):
		return 0
	case !reached && (errors.As(err, &notTLS) || errors.As(err, &dns) && dns.IsNotFound):
		return 0
	case !reached && isDialError(err):
		return min(connectRetryFor, r.bucket.retryFor)
	}
	return r.bucket.retryFor
}

func isDialError(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && (op.Op == "dial" || op.Op == "proxyconnect")
}

// isTransient reports whether the store may accept the same request later.
func isTransient(response minio.ErrorResponse) bool {
	switch response.Code {
	case "RequestTimeout", "SlowDown", "InternalError", "OperationAborted", "IncompleteBody", "BadDigest":
		return true
	case "QuotaExceeded", "XMinioStorageFull":
		return false
	}
	const clientClosedRequest = 499 // sent by nginx and Cloudflare
	switch response.StatusCode {
	case http.StatusRequestTimeout, http.StatusTooManyRequests, clientClosedRequest:
		return true
	case http.StatusOK: // the store failed after it had sent the header
		return true
	case http.StatusNotImplemented, http.StatusHTTPVersionNotSupported, http.StatusInsufficientStorage:
		return false
	}
	return response.StatusCode >= http.StatusInternalServerError
}
