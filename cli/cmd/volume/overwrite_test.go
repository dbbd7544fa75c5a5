package volume

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/clitest"
	"github.com/skein-dev/skein/internal/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestABackupReplacesNoNewerOrOtherData(t *testing.T) {
	about := func(volume, moment, remains string) string {
		claim := "default/data"
		if volume == "pvc-other" {
			claim = "default/other"
		}
		return fmt.Sprintf(`{"format":1,"volume":%q,"claim":%q,"moment":%q,"remains":%q}`, volume, claim, moment, remains)
	}
	const older, newer = "2026-12-20T03:00:00Z", "2026-12-21T03:00:00Z"
	for name, test := range map[string]struct {
		have, next, want string
	}{
		"the next night":               {about("pvc-1", older, ""), about("pvc-1", newer, ""), ""},
		"no backup":                    {"{", about("pvc-1", newer, ""), ""},
		"older data":                   {about("pvc-1", newer, ""), about("pvc-1", older, ""), "newer than this data"},
		"a claim that was restored":    {about("pvc-1", older, ""), about("pvc-2", newer, ""), ""},
		"another claim":                {about("pvc-1", older, ""), about("pvc-other", newer, ""), "another claim than this one, default/other"},
		"over what a lost node kept":   {about("pvc-1", older, "n2.1"), about("pvc-1", newer, ""), "an earlier owner of the volume has left, and"},
		"what a lost node has kept":    {about("pvc-1", older, ""), about("pvc-1", newer, "n2.1"), "this is what an earlier owner"},
		"what it kept, a second time":  {about("pvc-1", older, "n2.1"), about("pvc-1", older, "n2.1"), ""},
		"the same moment another time": {about("pvc-1", older, ""), about("pvc-1", older, ""), ""},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "data.tar.zst")
			if err := os.WriteFile(file, clitest.VolumeArchive(t, test.have), 0o600); err != nil {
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
			if test.want == "" && err != io.EOF || test.want != "" && !strings.Contains(err.Error(), test.want) { //nolint:errorlint // it is returned as it is
				t.Errorf("it ends with %v, want %q", err, test.want)
			}
		})
	}
}

func TestOnlyDoesNotOverwriteAGroup(t *testing.T) {
	guard := newOverwriteGuard(clitest.BackupFile(t, "default/data", "default/wal"))
	next := grouparchive.Member{Claim: "default/data"}
	if err := guard.check(next); err != nil {
		t.Errorf("the next backup of the claim: %v", err)
	}
	if guard.only = true; guard.check(next) == nil {
		t.Error("--only replaced the backup of a group")
	}
}
