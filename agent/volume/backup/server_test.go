//go:build long

package backup

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/backup/s3bucket/s3test"
)

func TestRealServer(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	server.CreateBucket(t, "plain")
	server.CreateLockedBucket(t, "locked")
	connect := func(t *testing.T, bucket, prefix string) *fixture {
		w := newFixture(t)
		w.storeResolution = time.Second
		w.target.Endpoint = server.URL
		w.target.Bucket = bucket
		w.target.Prefix = prefix + "/default/data/"
		w.target.AccessKey = s3test.AccessKey
		w.target.SecretKey = s3test.SecretKey
		return w
	}
	for _, bucket := range []string{"plain", "locked"} {
		for name, tt := range damages {
			t.Run(bucket+"/"+name, func(t *testing.T) {
				testDamagedPack(t, connect(t, bucket, name), tt)
			})
		}
		t.Run(bucket+"/chain", func(t *testing.T) { testChainExpires(t, connect(t, bucket, "chain")) })
	}
}
