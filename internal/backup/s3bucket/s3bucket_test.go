package s3bucket

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7"
)

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func open(t *testing.T, endpoint string, transport http.RoundTripper) *Bucket {
	t.Helper()
	b, err := Open(Config{Endpoint: endpoint, Region: "us-east-1", Bucket: "bkt", AccessKey: "key", SecretKey: "secret", Transport: transport})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// openFake returns an in-memory bucket. If intercept returns true, it has answered the request.
func openFake(t *testing.T, intercept func(http.ResponseWriter, *http.Request) bool) *Bucket {
	t.Helper()
	store := fakeStore(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if intercept == nil || !intercept(w, r) {
			store.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return open(t, server.URL, nil)
}

func refuse(w http.ResponseWriter, status int, code string) bool {
	w.WriteHeader(status)
	io.WriteString(w, "<Error><Code>"+code+"</Code><Message>refused</Message></Error>")
	return true
}

func put(t *testing.T, b *Bucket, key string, data []byte) {
	t.Helper()
	if err := b.Put(t.Context(), key, bytes.NewReader(data), 0); err != nil {
		t.Fatal(err)
	}
}

func get(t *testing.T, b *Bucket, key string) ([]byte, error) {
	t.Helper()
	r, err := b.Get(t.Context(), key)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

func versions(t *testing.T, b *Bucket, prefix string) map[string][]minio.ObjectInfo {
	t.Helper()
	all, err := b.versions(t.Context(), prefix)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func uploads(t *testing.T, b *Bucket) (keys []string) {
	t.Helper()
	if err := b.AbortUploads(t.Context(), "", func(key string, _ time.Time) bool {
		keys = append(keys, key)
		return false
	}); err != nil {
		t.Fatal(err)
	}
	return keys
}

func testRoundTrip(t *testing.T, b *Bucket) {
	for _, size := range []int{0, 5, firstReadSize + 1, minPartSize, minPartSize + 3} {
		want := bytes.Repeat([]byte("0123456"), size/7+1)[:size]
		put(t, b, "trip/object", want)
		if got, err := get(t, b, "trip/object"); err != nil || !bytes.Equal(got, want) {
			t.Errorf("Get() read %d of %d bytes with error %v, want the stored data", len(got), size, err)
		}
		if list, err := b.List(t.Context(), "trip/"); err != nil || len(list) != 1 || list[0].Size != int64(size) {
			t.Errorf("List() = %v, %v, want one object of the stored size", list, err)
		}
	}
	if err := b.Remove(t.Context(), "trip/object"); err != nil {
		t.Fatal(err)
	}
	if _, err := get(t, b, "trip/object"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Get() after Remove = %v, want fs.ErrNotExist", err)
	}
}

func TestUploadsHaveALengthAndAChecksum(t *testing.T) {
	t.Parallel()
	testRoundTrip(t, openFake(t, func(w http.ResponseWriter, r *http.Request) bool {
		streaming := strings.HasPrefix(r.Header.Get("X-Amz-Content-Sha256"), "STREAMING")
		if r.Method == http.MethodPut && (r.Header.Get("Content-Md5") == "" || r.ContentLength < 0 || streaming) {
			return refuse(w, http.StatusBadRequest, "InvalidRequest")
		}
		return false
	}))
}

func testAbortUploads(t *testing.T, b *Bucket) {
	broken := io.MultiReader(bytes.NewReader(make([]byte, minPartSize+1)), iotest.ErrReader(io.ErrUnexpectedEOF))
	if err := b.Put(t.Context(), "up/broken", broken, 0); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("Put() of a failing reader = %v, want io.ErrUnexpectedEOF", err)
	}
	if _, err := b.Stat(t.Context(), "up/broken"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Stat() of a failed upload = %v, want fs.ErrNotExist", err)
	}
	for _, key := range []string{"up/stale", "other/running"} {
		if _, err := b.core.NewMultipartUpload(t.Context(), b.name, key, minio.PutObjectOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	if got := uploads(t, b); len(got) != 2 {
		t.Errorf("unfinished uploads are %q, want the two that were left open", got)
	}
	if err := b.AbortUploads(t.Context(), "up/", func(string, time.Time) bool { return true }); err != nil {
		t.Fatal(err)
	}
	if got := uploads(t, b); len(got) != 1 || got[0] != "other/running" {
		t.Errorf("unfinished uploads are %q, want other/running", got)
	}
}

func TestAbortUploads(t *testing.T) {
	t.Parallel()
	testAbortUploads(t, openFake(t, nil))
}

func testRemoveVersions(t *testing.T, b *Bucket) {
	if err := b.core.EnableVersioning(t.Context(), b.name); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"v/a", "v/a", "v/a.sum"} {
		put(t, b, key, []byte("data"))
	}
	if n := len(versions(t, b, "v/")["v/a"]); n != 2 {
		t.Fatalf("v/a has %d versions, want 2", n)
	}
	if err := b.Remove(t.Context(), "v/a"); err != nil {
		t.Fatal(err)
	}
	if left := versions(t, b, "v/"); len(left) != 1 || len(left["v/a.sum"]) != 1 {
		t.Errorf("versions after Remove = %v, want only one version of v/a.sum", left)
	}
}

func TestRemoveDeletesVersions(t *testing.T) {
	t.Parallel()
	testRemoveVersions(t, openFake(t, nil))
}

// testLocked expects the versions of lock/a to be locked until unlock returns.
func testLocked(t *testing.T, b *Bucket, unlock func()) {
	count := func() int { return len(versions(t, b, "lock/")["lock/a"]) }
	purge := func(expired bool) {
		t.Helper()
		if err := b.Purge(t.Context(), "lock/", func(string) bool { return expired }); err != nil {
			t.Fatal(err)
		}
	}
	if err := b.Remove(t.Context(), "lock/a"); err != nil {
		t.Fatal(err)
	}
	if list, err := b.List(t.Context(), "lock/"); err != nil || len(list) != 0 {
		t.Errorf("List() after Remove = %v, %v, want no objects", list, err)
	}

	purge(true)
	if count() != 2 {
		t.Errorf("%d versions while locked, want the data and a delete marker", count())
	}
	unlock()
	put(t, b, "lock/live", []byte("data"))
	purge(false)
	if count() != 2 {
		t.Errorf("Purge left %d versions of an object that has not expired, want 2", count())
	}

	purge(true)
	if count() != 0 {
		t.Errorf("Purge left %d versions after the lock expired, want 0", count())
	}
	if _, err := get(t, b, "lock/live"); err != nil {
		t.Errorf("Purge removed a live object: %v", err)
	}
}

func TestLockedObjectsAreFreedLater(t *testing.T) {
	t.Parallel()
	unlocked := make(chan struct{})
	b := openFake(t, func(w http.ResponseWriter, r *http.Request) bool {
		select {
		case <-unlocked:
			return false
		default:
			return r.Method == http.MethodDelete && r.URL.Query().Has("versionId") && refuse(w, http.StatusForbidden, "AccessDenied")
		}
	})
	if err := b.core.EnableVersioning(t.Context(), b.name); err != nil {
		t.Fatal(err)
	}
	put(t, b, "lock/a", []byte("data"))
	testLocked(t, b, func() { close(unlocked) })
}

func TestOptionalRequestsMayBeRefused(t *testing.T) {
	t.Parallel()
	b := openFake(t, func(w http.ResponseWriter, r *http.Request) bool {
		q := r.URL.Query()
		return r.Method == http.MethodGet && (q.Has("versions") || q.Has("uploads")) && refuse(w, http.StatusNotImplemented, "NotImplemented")
	})
	put(t, b, "a", []byte("data"))
	if err := errors.Join(b.AbortUploads(t.Context(), "", nil), b.Remove(t.Context(), "a"), b.Purge(t.Context(), "", nil)); err != nil {
		t.Error(err)
	}
	if _, err := get(t, b, "a"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Get() after Remove = %v, want fs.ErrNotExist", err)
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestProgressDeadline(t *testing.T) {
	t.Parallel()
	const size = 8
	// The store transfers a byte every 50 seconds in either direction, and hangs after limit bytes.
	store := func(limit int) transportFunc {
		return func(r *http.Request) (*http.Response, error) {
			done := 0
			step := func() error {
				next := time.After(50 * time.Second)
				done++
				if done > limit {
					next = nil
				}
				select {
				case <-next:
					return nil
				case <-r.Context().Done():
					return r.Context().Err()
				}
			}
			for range r.ContentLength {
				r.Body.Read(make([]byte, 1))
				if err := step(); err != nil {
					return nil, err
				}
			}
			body := readerFunc(func([]byte) (int, error) {
				if done == size {
					return 0, io.EOF
				}
				return 1, step()
			})
			header := http.Header{"Last-Modified": {time.Now().UTC().Format(http.TimeFormat)}}
			return &http.Response{StatusCode: http.StatusOK, Header: header, Body: io.NopCloser(body)}, nil
		}
	}
	for limit, want := range map[int]error{0: ErrStalled, size / 2: ErrStalled, size - 1: ErrStalled, size: nil} {
		synctest.Test(t, func(t *testing.T) {
			b := open(t, "http://store.test", store(limit))
			b.retryFor = -1
			if err := b.Put(t.Context(), "a", bytes.NewReader(make([]byte, size)), 0); !errors.Is(err, want) {
				t.Errorf("upload that hangs after %d bytes: %v, want %v", limit, err, want)
			}
			r, err := b.Get(t.Context(), "a")
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			time.Sleep(time.Hour) // a slow consumer is not a stall
			if _, err := io.ReadAll(r); !errors.Is(err, want) {
				t.Errorf("download that hangs after %d bytes: %v, want %v", limit, err, want)
			}
		})
	}
}
