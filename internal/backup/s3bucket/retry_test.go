package s3bucket

import (
	"bytes"
	"context"
	"encoding/pem"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/skein-dev/skein/internal/backup/s3bucket/s3test"
	"github.com/skein-dev/skein/internal/network/outward"
)

func fakeStore(t *testing.T) http.Handler {
	t.Helper()
	memory := s3mem.New()
	if err := memory.CreateBucket("bkt"); err != nil {
		t.Fatal(err)
	}
	return gofakes3.New(memory, gofakes3.WithLogger(gofakes3.DiscardLog())).Server()
}

// serve answers a request without a network, so that it works in virtual time.
func serve(store http.Handler, r *http.Request) *http.Response {
	w := httptest.NewRecorder()
	if r.Body == nil {
		r.Body = http.NoBody
	}
	r.Header.Set("Content-Length", strconv.FormatInt(r.ContentLength, 10))
	store.ServeHTTP(w, r)
	return w.Result()
}

func failure(status int, code string, header ...string) *http.Response {
	w := httptest.NewRecorder()
	for i := 0; i < len(header); i += 2 {
		w.Header().Set(header[i], header[i+1])
	}
	refuse(w, status, code)
	return w.Result()
}

func randomData(size int) []byte {
	data := make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(data)
	return data
}

func TestRetryDuration(t *testing.T) {
	t.Parallel()
	respond := func(status int, code string, header ...string) transportFunc {
		return func(*http.Request) (*http.Response, error) { return failure(status, code, header...), nil }
	}
	fail := func(err error) transportFunc { return func(*http.Request) (*http.Response, error) { return nil, err } }
	noHost := fail(&net.OpError{Op: "dial", Err: &net.DNSError{Err: "no such host", IsNotFound: true}})
	noListener := fail(&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED})
	for name, tc := range map[string]struct {
		store   transportFunc
		reached bool
		want    time.Duration
		remedy  string
	}{
		"unavailable":          {store: respond(503, "ServiceUnavailable"), want: defaultRetryFor, remedy: "S3 server"},
		"throttled":            {store: respond(429, "TooManyRequests"), want: defaultRetryFor},
		"request timeout":      {store: respond(400, "RequestTimeout"), want: defaultRetryFor},
		"reset":                {store: fail(syscall.ECONNRESET), want: defaultRetryFor},
		"closed":               {store: fail(io.EOF), want: defaultRetryFor},
		"store restarts":       {store: noListener, reached: true, want: defaultRetryFor},
		"name is lost":         {store: noHost, reached: true, want: defaultRetryFor},
		"mistyped port":        {store: noListener, want: connectRetryFor, remedy: "AWS_ENDPOINT_URL"},
		"mistyped host":        {store: noHost, remedy: "AWS_ENDPOINT_URL"},
		"local address":        {store: fail(&net.OpError{Op: "dial", Err: outward.ErrLocalAddress})},
		"wrong secret":         {store: respond(403, "SignatureDoesNotMatch"), remedy: "AWS_SECRET_ACCESS_KEY"},
		"expired token":        {store: respond(400, "ExpiredToken")},
		"no bucket":            {store: respond(404, "NoSuchBucket"), remedy: "create the bucket"},
		"full":                 {store: respond(507, "XMinioStorageFull"), remedy: "free up space"},
		"retry after too long": {store: respond(503, "SlowDown", "Retry-After", "86400")},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := open(t, "http://store.test", tc.store)
			start := time.Now()
			retries := 0
			b.reached.Store(tc.reached)
			b.retrying = func(error, time.Duration) { retries++ }
			err := b.Put(t.Context(), "a", strings.NewReader("data"), 0)
			var failed *Error
			if !errors.As(err, &failed) || !strings.Contains(failed.Remedy(), tc.remedy) {
				t.Errorf("%s: Put() = %v, want an *Error whose remedy contains %q", name, err, tc.remedy)
			}
			if took := time.Since(start); took < tc.want || took > tc.want+min(2*tc.want, maxBackoff)+2*time.Second || retries > 40 || (retries > 0) != (tc.want > 0) {
				t.Errorf("%s: failed after %v and %d retries, want about %v", name, took, retries, tc.want)
			}
		})
	}
}

func TestRetryAfterIsHonored(t *testing.T) {
	t.Parallel()
	for _, header := range [][]string{
		{"Retry-After", "90"},
		{"Retry-After", "Mon, 01 Jan 2024 00:01:30 GMT", "Date", "Mon, 01 Jan 2024 00:00:00 GMT"},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := fakeStore(t)
			start := time.Now()
			requests := 0
			b := open(t, "http://store.test", transportFunc(func(r *http.Request) (*http.Response, error) {
				requests++
				if requests == 1 {
					return failure(http.StatusTooManyRequests, "SlowDown", header...), nil
				}
				return serve(store, r), nil
			}))
			put(t, b, "a", []byte("data"))
			if took := time.Since(start); took < 90*time.Second || took > 92*time.Second {
				t.Errorf("%q: the second attempt came after %v, want 90s", header, took)
			}
		})
	}
}

func TestDeadlineReportsTheLastFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := open(t, "http://store.test", transportFunc(func(*http.Request) (*http.Response, error) {
			return failure(http.StatusServiceUnavailable, "SlowDown", "Retry-After", "60"), nil
		}))
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		_, err := b.List(ctx, "")
		if failed := (*Error)(nil); !errors.Is(err, context.DeadlineExceeded) || !errors.As(err, &failed) || failed.Code != "SlowDown" {
			t.Errorf("List() = %v, want the deadline and the store's error", err)
		}
	})
}

func TestDownloadResumes(t *testing.T) {
	t.Parallel()
	data := randomData(1000)
	hang := func(r *http.Request) io.Reader {
		return readerFunc(func([]byte) (int, error) {
			<-r.Context().Done()
			return 0, r.Context().Err()
		})
	}
	for name, tc := range map[string]struct {
		end          func(*http.Request) io.Reader
		ignoresRange bool
		replacement  []byte
		want         error
	}{
		"reset":         {end: func(*http.Request) io.Reader { return iotest.ErrReader(syscall.ECONNRESET) }},
		"early end":     {end: func(*http.Request) io.Reader { return http.NoBody }},
		"stall":         {end: hang}, // ten stalls take longer than a request is retried
		"ignored range": {end: hang, ignoresRange: true},
		"replaced":      {end: hang, replacement: make([]byte, 1000), want: ErrChanged},
		"shortened":     {end: hang, replacement: data[:10], want: ErrChanged},
	} {
		synctest.Test(t, func(t *testing.T) {
			store := fakeStore(t)
			gets := 0
			b := open(t, "http://store.test", transportFunc(func(r *http.Request) (*http.Response, error) {
				if tc.ignoresRange {
					r.Header.Del("Range")
				}
				resp := serve(store, r)
				if r.Method == http.MethodGet && resp.StatusCode < 300 {
					gets++
					if !tc.ignoresRange || gets == 1 {
						resp.Body = io.NopCloser(io.MultiReader(io.LimitReader(resp.Body, 100), tc.end(r)))
					}
				}
				return resp, nil
			}))
			put(t, b, "a", data)
			r, err := b.Get(t.Context(), "a")
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			if tc.replacement != nil {
				put(t, b, "a", tc.replacement)
			}
			if got, err := io.ReadAll(r); !errors.Is(err, tc.want) || tc.want == nil && !bytes.Equal(got, data) {
				t.Errorf("%s: read %d bytes with error %v, want error %v", name, len(got), err, tc.want)
			}
		})
	}
}

func testRanges(t *testing.T, b *Bucket) {
	data := randomData(1000)
	put(t, b, "range/a", data)
	for _, tc := range []struct {
		offset, length int64
		want           error
	}{{0, 1, nil}, {0, 1000, nil}, {10, 500, nil}, {999, 1, nil}, {5, 0, nil}, {990, 11, io.ErrUnexpectedEOF}, {1000, 1, io.ErrUnexpectedEOF}} {
		var got []byte
		r, err := b.GetRange(t.Context(), "range/a", tc.offset, tc.length)
		if err == nil {
			got, err = io.ReadAll(r)
			r.Close()
		}
		if !errors.Is(err, tc.want) || err == nil && !bytes.Equal(got, data[tc.offset:][:tc.length]) {
			t.Errorf("GetRange(%d, %d) read %d bytes with error %v, want error %v", tc.offset, tc.length, len(got), err, tc.want)
		}
	}
}

func TestRanges(t *testing.T) {
	t.Parallel()
	testRanges(t, openFake(t, nil))
}

// testFaults runs every kind of request through a proxy that injects the faults in turn, before it
// lets the request pass.
func testFaults(t *testing.T, cfg Config, faults ...s3test.Fault) {
	seen := map[string]int{}
	proxy := s3test.NewProxy(t, cfg.Endpoint, func(r *http.Request) s3test.Fault {
		request := r.Method + " " + r.URL.String()
		seen[request]++
		if seen[request] <= len(faults) {
			return faults[seen[request]-1]
		}
		return s3test.None
	})
	// The transport would repeat some requests itself if it reused connections.
	cfg.Endpoint = proxy.URL
	cfg.Transport = &http.Transport{DisableKeepAlives: true}
	b, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	data := randomData(minPartSize + 3)
	put(t, b, "faults/large", data)
	put(t, b, "faults/small", data[:5])
	if got, err := get(t, b, "faults/large"); err != nil || !bytes.Equal(got, data) {
		t.Errorf("Get() read %d of %d bytes with error %v, want the stored data", len(got), len(data), err)
	}
	if err := b.Remove(t.Context(), "faults/large"); err != nil {
		t.Error(err)
	}
	if list, err := b.List(t.Context(), "faults/"); err != nil || len(list) != 1 || list[0].Size != 5 {
		t.Errorf("List() = %v, %v, want only the small object", list, err)
	}
	for _, fault := range faults {
		if proxy.Injected()[fault] == 0 {
			t.Errorf("fault %d was never injected", fault)
		}
	}
}

func TestLostAndTruncatedResponses(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]s3test.Fault{"lost": s3test.Lose, "truncated": s3test.Truncate} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := httptest.NewServer(fakeStore(t))
			defer server.Close()
			testFaults(t, Config{Endpoint: server.URL, Region: "us-east-1", Bucket: "bkt", AccessKey: "key", SecretKey: "secret"}, fault)
		})
	}
}

func TestAnOlderObjectDoesNotCompleteAnUpload(t *testing.T) {
	t.Parallel()
	store := fakeStore(t)
	expired := false
	b := open(t, "http://store.test", transportFunc(func(r *http.Request) (*http.Response, error) {
		if expired && r.Method == http.MethodPost && r.URL.Query().Has("uploadId") {
			return failure(http.StatusNotFound, "NoSuchUpload"), nil
		}
		return serve(store, r), nil
	}))
	put(t, b, "a", make([]byte, minPartSize))
	expired = true
	if err := b.Put(t.Context(), "a", bytes.NewReader(randomData(minPartSize)), 0); err == nil {
		t.Error("Put() succeeded although the store had discarded the upload")
	}
}

func TestCABundle(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(fakeStore(t))
	defer server.Close()
	cfg := Config{Endpoint: server.URL, Region: "us-east-1", Bucket: "bkt", AccessKey: "key", SecretKey: "secret"}
	list := func() error {
		b, err := Open(cfg)
		if err == nil {
			_, err = b.List(t.Context(), "")
		}
		return err
	}
	if failed := (*Error)(nil); !errors.As(list(), &failed) || !strings.Contains(failed.Remedy(), "AWS_CA_BUNDLE") {
		t.Errorf("an unknown authority gives %v, want a remedy that names AWS_CA_BUNDLE", failed)
	}

	cfg.CABundle = []byte("/etc/ca.pem")
	if list() == nil {
		t.Error("a bundle without certificates was accepted")
	}
	cfg.CABundle = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := list(); err != nil {
		t.Error(err)
	}
}
