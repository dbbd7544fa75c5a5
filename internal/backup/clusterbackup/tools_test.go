//go:build long

package clusterbackup

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/backup/s3bucket"
	"github.com/skein-dev/skein/internal/backup/s3bucket/s3test"
)

func TestExtractWithStandardTools(t *testing.T) {
	t.Parallel()
	c := newChain(t, 400<<10)
	dir := t.TempDir()
	c.store = Dir(dir)
	c.backUp()
	c.scatter(10)
	backup := filepath.Join(dir, c.backUp().ID)
	manual, _ := os.ReadFile("../../../docs/reference/backups.md")
	_, section, _ := strings.Cut(string(manual), "### Incremental backup layout")
	_, script, _ := strings.Cut(section, "```text\n")
	script, _, _ = strings.Cut(script, "```")
	os.WriteFile(filepath.Join(backup, "identity"), []byte(c.identity.String()), 0o600)
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", strings.Replace(script, "age -d key", "age -d -i identity key", 1))
	cmd.Dir = backup
	out, err := cmd.CombinedOutput()
	if got, _ := os.ReadFile(filepath.Join(backup, "data/table")); err != nil || !bytes.Equal(got, c.volume) {
		t.Errorf("the manual's commands did not extract the volume: %v\n%s", err, out)
	}
}

func TestChainInRealBucket(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	server.CreateBucket(t, "chain")
	bucket, err := OpenBucket("s3://chain/skein", s3bucket.Config{Endpoint: server.URL, AccessKey: s3test.AccessKey, SecretKey: s3test.SecretKey})
	if err != nil {
		t.Fatal(err)
	}
	c := newChain(t, 1<<20)
	c.store = bucket
	first := c.backUp()
	c.random.Read(c.volume[:512<<10])
	for range 5 {
		c.scatter(10)
		c.backUp()
	}
	freed, err := Remove(t.Context(), bucket, []string{first.ID}, c.opt.Time, func(*Listed) {})
	if ids := c.restoreAll(); err != nil || freed == 0 || len(ids) != 5 || c.sent > 10*testBlock {
		t.Errorf("Remove() = %d, %v; %v remain, and the last backup received %d bytes", freed, err, ids, c.sent)
	}
}
