//go:build long

package s3bucket

import (
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/skein-dev/skein/internal/s3bucket/s3test"
)

func TestRealServer(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	bucket := func(t *testing.T, name string) *Bucket {
		b, err := Open(Config{Endpoint: server.URL, Bucket: name, AccessKey: s3test.AccessKey, SecretKey: s3test.SecretKey})
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	for name, test := range map[string]func(*testing.T, *Bucket){"round-trip": testRoundTrip, "abort": testAbortUploads, "versions": testRemoveVersions} {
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
		version := b.versions(t.Context(), "lock/")["lock/a"][0].VersionID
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
