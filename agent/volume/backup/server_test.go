//go:build long

package backup

import (
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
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

func TestExtractWithStandardTools(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.mustStore(t, first)
	w.write(t, "v1/f", "two")
	w.mustStore(t, second)

	client := must(w.backups.open(w.target)).client
	for _, key := range w.keys(t, "") {
		w.write(t, key, string(must(io.ReadAll(must(client.Get(t.Context(), key))))))
	}

	_, section, _ := strings.Cut(string(must(os.ReadFile("../../../docs/reference/backups.md"))), "### Incremental backup layout")
	_, script, _ := strings.Cut(section, "```text\n")
	script, _, _ = strings.Cut(script, "```")

	backup := path.Dir(w.keys(t, second+".*"+identityFile)[0])
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", strings.Replace(script, "age -d key", "age -d -i identity.txt key", 1))
	cmd.Dir = filepath.Join(w.dir, backup)
	if out, err := cmd.CombinedOutput(); err != nil || w.read(t, backup+"/data/f") != "two" {
		t.Errorf("the manual's commands did not extract the volume: %v\n%s", err, out)
	}
}
