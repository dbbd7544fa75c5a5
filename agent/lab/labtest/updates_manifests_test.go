//go:build lab

package labtest

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/dev/testregistry"
)

func TestShopUpdateOfOCIIndex(t *testing.T)       { updateAndReturn(t, testregistry.OCIIndex) }
func TestShopUpdateOfDockerList(t *testing.T)     { updateAndReturn(t, testregistry.DockerList) }
func TestShopUpdateOfOCIManifest(t *testing.T)    { updateAndReturn(t, testregistry.OCIManifest) }
func TestShopUpdateOfDockerManifest(t *testing.T) { updateAndReturn(t, testregistry.DockerManifest) }

// updateAndReturn lets the shop update itself. It then returns twice to version 1, which only the
// registry still has.
func updateAndReturn(t *testing.T, form testregistry.Form) {
	s := openUpdatedShop(t, updatedShopOptions{nodes: 1, update: "auto", form: form})
	tag := s.registry + "/shop:latest"
	first := s.webDigest()
	pull := func() { s.show("apply", "-f", updatedFile, "--pull", "--timeout", updateTimeout.String()) }

	backups := filepath.Join(t.TempDir(), "backups")
	passphrase := filepath.Join(t.TempDir(), "passphrase")
	s.check(os.WriteFile(passphrase, []byte(rand.Text()), 0o600))
	backedUp := time.Now()
	s.exec("queue", "redis-cli", "save") // a backup has only what is on the disk
	s.show("backup", "create", backups, "--passphrase-file", passphrase)

	s.skipBadVersion("crashes", "service web failed")
	s.expectNoChange("version 3 is published again", func() {
		s.publish(3, "good")
		s.customer.awaitService(10)
		pull()
	})

	s.removeImage(tag, first) // updates leave the tag on the node alone
	s.customer.measure("undo", func() { s.show("rollout", "undo", "-p", "shop", "--timeout", updateTimeout.String()) })
	if got := s.webDigest(); got != first {
		t.Errorf("after the undo, the shop runs %s, want %s", got, first)
	}

	s.customer.measure("version 3 returns", pull)
	s.removeImage(tag+"@"+first, first)
	s.customer.measure("restore", func() {
		s.show("backup", "restore", backups, "--passphrase-file", passphrase, "-n", "shop", "--replace", "--timeout", updateTimeout.String())
		s.customer.allowLoss(backedUp)
	})
	s.expectVersion("1", "1")
}

// webDigest waits until the web service has one Pod, and returns the digest of its image.
func (s *updatedShop) webDigest() string {
	s.Helper()
	query := []string{"get", "pods", "-n", "shop", "-l", "app=web", "-o", "jsonpath={.items[*].status.containerStatuses[*].imageID}"}
	s.awaitText(`^sha256:\w+\s*$`, query...)
	return strings.TrimSpace(s.skein(query...))
}

// removeImage deletes an earlier version of the shop from the node, including its manifest.
func (s *updatedShop) removeImage(reference, digest string) {
	s.Helper()
	s.show("image", "rm", reference, "--force")

	manifest := filepath.Join(s.dataDir("n1"), "images/content/blobs", strings.Replace(digest, ":", "/", 1))
	s.await(time.Minute, "the deletion of the image", func() string {
		if _, err := os.Stat(manifest); err == nil {
			return "the node still has its manifest"
		}
		return ""
	})
}
