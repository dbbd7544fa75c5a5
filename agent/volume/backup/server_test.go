//go:build long

package backup

import (
	"crypto/rand"
	"testing"

	"github.com/skein-dev/skein/internal/backup/s3bucket/s3test"
)

func TestRealServer(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	server.CreateBucket(t, "plain")
	server.CreateLockedBucket(t, "locked")
	connect := func(t *testing.T, bucket, prefix string) *fixture {
		w := newFixture(t)
		w.target.Endpoint = server.URL
		w.target.Bucket = bucket
		w.target.Prefix = prefix + "/default/data/"
		w.target.AccessKey = s3test.AccessKey
		w.target.SecretKey = s3test.SecretKey
		return w
	}
	t.Run("a large base is checked by its ETag", func(t *testing.T) {
		w := connect(t, "plain", "large")
		data := make([]byte, rehashLimit+1)
		rand.Read(data)
		w.write(t, "v1/large", string(data))
		testDamagedBase(t, w, damages["flipped"])
		dir := must(w.backups.open(w.target))
		full := find(must(dir.list(t.Context())), third)
		// Hashing the archive would fail with this checksum.
		w.rewrite(t, third, sumSuffix, func([]byte) []byte { return []byte("wrong") })
		if usable, err := dir.checkBase(t.Context(), full); !usable || err != nil {
			t.Errorf("an unchanged base was downloaded: %v", err)
		}
	})
	for _, bucket := range []string{"plain", "locked"} {
		for name, tt := range damages {
			t.Run(bucket+"/"+name, func(t *testing.T) {
				testDamagedBase(t, connect(t, bucket, name), tt)
			})
		}
	}
}
