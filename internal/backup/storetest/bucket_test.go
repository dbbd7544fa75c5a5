//go:build long

package storetest

import (
	"testing"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
	"github.com/skein-dev/skein/internal/backup/s3bucket/s3test"
)

func TestBucket(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	server.CreateBucket(t, "backups")

	Run(t, func(t *testing.T) clusterbackup.Store {
		cfg := s3bucket.Config{Endpoint: server.URL, AccessKey: s3test.AccessKey, SecretKey: s3test.SecretKey}
		bucket, err := clusterbackup.OpenBucket("s3://backups/"+t.Name(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		return bucket
	})
}
