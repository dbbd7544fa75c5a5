package volume

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/clitest"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestOverwriteGuard(t *testing.T) {
	metadata := func(volume, moment, remains string) string {
		claim := "default/data"
		if volume == "pvc-other" {
			claim = "default/other"
		}
		return fmt.Sprintf(`{"format":1,"volume":%q,"claim":%q,"moment":%q,"remains":%q}`, volume, claim, moment, remains)
	}
	const older, newer = "2026-12-20T03:00:00Z", "2026-12-21T03:00:00Z"
	for name, test := range map[string]struct {
		existing, next, want string
	}{
		"newer backup":              {metadata("pvc-1", older, ""), metadata("pvc-1", newer, ""), ""},
		"file is not a backup":      {"{", metadata("pvc-1", newer, ""), ""},
		"older data":                {metadata("pvc-1", newer, ""), metadata("pvc-1", older, ""), "newer than this backup"},
		"restored claim":            {metadata("pvc-1", older, ""), metadata("pvc-2", newer, ""), ""},
		"another claim":             {metadata("pvc-1", older, ""), metadata("pvc-other", newer, ""), "a different claim, default/other"},
		"current data over remains": {metadata("pvc-1", older, "n2.1"), metadata("pvc-1", newer, ""), "which was left behind by a failover, but"},
		"remains over current data": {metadata("pvc-1", older, ""), metadata("pvc-1", newer, "n2.1"), "this backup is of data left behind"},
		"same remains again":        {metadata("pvc-1", older, "n2.1"), metadata("pvc-1", older, "n2.1"), ""},
		"same backup again":         {metadata("pvc-1", older, ""), metadata("pvc-1", older, ""), ""},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "data.tar.zst")
			if err := os.WriteFile(file, clitest.VolumeArchive(t, test.existing), 0o600); err != nil {
				t.Fatal(err)
			}
			rest := clitest.VolumeArchive(t, test.next)
			receive := newOverwriteGuard(file).wrap(func() (*skeinv1.SaveVolumeResponse, error) {
				if len(rest) == 0 {
					return nil, io.EOF
				}
				n := min(50, len(rest))
				part := rest[:n]
				rest = rest[n:]
				return &skeinv1.SaveVolumeResponse{Chunk: part}, nil
			})
			var err error
			for err == nil {
				_, err = receive()
			}
			if test.want == "" && err != io.EOF || test.want != "" && !strings.Contains(err.Error(), test.want) { //nolint:errorlint // io.EOF is returned unwrapped
				t.Errorf("got error %v, want %q", err, test.want)
			}
		})
	}
}

func TestOnlyDoesNotOverwriteAGroup(t *testing.T) {
	guard := newOverwriteGuard(clitest.BackupFile(t, "default/data", "default/wal"))
	next := grouparchive.Member{Claim: "default/data"}
	if err := guard.check(next); err != nil {
		t.Errorf("check rejected the next backup of the claim: %v", err)
	}

	guard.only = true
	if guard.check(next) == nil {
		t.Error("check allowed --only to replace the backup of a group, want an error")
	}
}
