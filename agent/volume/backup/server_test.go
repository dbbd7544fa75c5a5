//go:build long

package backup

import (
	"testing"

	"github.com/skein-dev/skein/internal/s3bucket/s3test"
)

func TestRealServer(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	server.CreateBucket(t, "plain")
	server.CreateLockedBucket(t, "locked")
	for _, bucket := range []string{"plain", "locked"} {
		for name, tt := range damages {
			t.Run(bucket+"/"+name, func(t *testing.T) {
				w := newWorld(t)
				w.target.Endpoint, w.target.Bucket, w.target.Prefix = server.URL, bucket, name+"/default/data/"
				w.target.AccessKey, w.target.SecretKey = s3test.AccessKey, s3test.SecretKey
				testDamagedBase(t, w, tt)
			})
		}
	}
}
