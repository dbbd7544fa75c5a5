//go:build long

package s3bucket

import (
	"bytes"
	"net/http"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/skein-dev/skein/internal/backup/s3bucket/s3test"
)

func TestRealServer(t *testing.T) {
	t.Parallel()
	testServer(t, s3test.Start(t))
}

// TestSecondServer runs the same tests against MinIO.
func TestSecondServer(t *testing.T) {
	t.Parallel()
	testServer(t, s3test.StartMinIO(t))
}

func testServer(t *testing.T, server *s3test.Server) {
	for name, faults := range map[string][]s3test.Fault{
		"refused": {s3test.Unavailable, s3test.Throttle, s3test.Reset}, "lost": {s3test.Lose}, "truncated": {s3test.Truncate},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server.CreateBucket(t, name)
			testFaults(t, Config{Endpoint: server.URL, Bucket: name, AccessKey: s3test.AccessKey, SecretKey: s3test.SecretKey}, faults...)
		})
	}
	t.Run("stalled", func(t *testing.T) {
		t.Parallel()
		server.CreateBucket(t, "stalled")
		proxy := s3test.NewProxy(t, server.URL, func(r *http.Request) s3test.Fault {
			if r.Method == http.MethodGet && r.URL.Path == "/stalled/a" && r.Header.Get("Range") == "" {
				return s3test.Stall
			}
			return s3test.None
		})
		b, err := Open(Config{Endpoint: proxy.URL, Bucket: "stalled", AccessKey: s3test.AccessKey, SecretKey: s3test.SecretKey})
		if err != nil {
			t.Fatal(err)
		}
		data := randomData(1 << 20)
		put(t, b, "a", data)
		if got, err := get(t, b, "a"); err != nil || !bytes.Equal(got, data) || proxy.Injected()[s3test.Stall] != 1 {
			t.Errorf("Get() read %d of %d bytes with error %v, want the stored data after one stall", len(got), len(data), err)
		}
	})
	t.Run("wrong-secret", func(t *testing.T) {
		server.CreateBucket(t, "private")
		b, err := Open(Config{
			Endpoint: server.URL, Bucket: "private", AccessKey: s3test.AccessKey, SecretKey: "wrong",
			Retrying: func(err error, _ time.Duration) { t.Errorf("retried after %v", err) },
		})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := b.List(t.Context(), ""); err == nil {
			t.Error("List() succeeded with the wrong secret key")
		}
	})
	bucket := func(t *testing.T, name string) *Bucket {
		b, err := Open(Config{Endpoint: server.URL, Bucket: name, AccessKey: s3test.AccessKey, SecretKey: s3test.SecretKey})
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	for name, test := range map[string]func(*testing.T, *Bucket){"round-trip": testRoundTrip, "ranges": testRanges, "abort": testAbortUploads, "versions": testRemoveVersions} {
		t.Run(name, func(t *testing.T) {
			server.CreateBucket(t, name)
			test(t, bucket(t, name))
		})
	}
	t.Run("object-lock", func(t *testing.T) {
		server.CreateLockedBucket(t, "locked")
		b := bucket(t, "locked")
		testRoundTrip(t, b)
		put(t, b, "lock/a", []byte("data"))
		version := versions(t, b, "lock/")["lock/a"][0].VersionID
		testLocked(t, b, func() {
			until := time.Now().Add(5 * time.Second)
			if err := server.Client.PutObjectRetention(t.Context(), "locked", "lock/a", minio.PutObjectRetentionOptions{
				GovernanceBypass: true, Mode: new(minio.Governance), RetainUntilDate: &until, VersionID: version,
			}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Until(until) + time.Second) // the server runs on the real clock
		})
	})
}
