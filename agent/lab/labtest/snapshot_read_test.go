//go:build lab

package labtest

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCopyFromSnapshot(t *testing.T) {
	d := startDataLab(t, 3, mirroredWriter)
	v := d.mirrored("data")
	primary, secondary := v.awaitInSync()
	want := strings.TrimSpace(d.python(`
os.symlink("/etc", "host")
print(hashlib.sha256(open("sub/rows", "rb").read()).hexdigest())`))
	d.skein("volume", "snapshot", "data", "--name", "before")
	d.python(`f = open("sub/rows", "r+b"); f.write(os.urandom(20 << 20)); f.flush(); os.fsync(f.fileno())`)

	checkCopy := func(when string) {
		dir := filepath.Join(t.TempDir(), "sub")
		d.await(mirrorTimeout, "a copy "+when, func() string {
			if got := d.try("cp", "data@before:sub/.", dir); got.code != 0 {
				return got.failure()
			}
			return ""
		})

		rows, err := os.ReadFile(filepath.Join(dir, "rows"))
		d.check(err)
		if got := fmt.Sprintf("%x", sha256.Sum256(rows)); got != want {
			t.Errorf("%s, the copy has the checksum %s, want %s as at the snapshot", when, got, want)
		}
	}
	checkCopy("with all nodes")

	if got := d.try("cp", "data@before:host/passwd", "-"); got.code != 1 || got.out != "" || !strings.Contains(got.err, "symbolic link") {
		t.Errorf("got the exit code %d and %q for a path behind a link to the host\n%s", got.code, got.out, got.err)
	}

	d.lab.lab("kill", secondary)
	checkCopy("from the primary " + primary)
}
