package cli

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/grouparchive"
)

// aBackup returns a file with the backup of a claim and the other claims of its group.
func aBackup(t *testing.T, claim string, others ...string) string {
	t.Helper()
	index := grouparchive.Index{Main: grouparchive.Member{Claim: claim}}
	for _, other := range others {
		index.Others = append(index.Others, grouparchive.Member{Claim: other})
	}
	var body bytes.Buffer
	err := grouparchive.Write(&body, index, func(m grouparchive.Member, w io.Writer) error {
		_, err := w.Write(anArchive(t, `{"format":1,"volume":"pvc-0","claim":"`+m.Claim+`","moment":"2026-12-20T03:00:00Z"}`))
		return err
	})
	file := filepath.Join(t.TempDir(), "saved")
	if err := errors.Join(err, os.WriteFile(file, body.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestOnlyDoesNotOverwriteAGroup(t *testing.T) {
	guard := newOverwriteGuard(aBackup(t, "default/data", "default/wal"))
	next := grouparchive.Member{Claim: "default/data"}
	if err := guard.check(next); err != nil {
		t.Errorf("the next backup of the claim: %v", err)
	}
	if guard.only = true; guard.check(next) == nil {
		t.Error("--only replaced the backup of a group")
	}
}

func TestTheBackupOfAnotherClaimReplacesDataOnlyWhereThatIsWanted(t *testing.T) {
	own, other := aBackup(t, "default/"+heldClaim), aBackup(t, "default/shop")
	for name, tt := range map[string]struct {
		line, answer, want string
		code               int
	}{
		"its own":                {"volume restore " + heldClaim + " " + own + " --replace", "", "persistentvolumeclaim/diary has the data of", 0},
		"into one without data":  {"volume restore copy " + other, "", "the backup is of another claim, default/shop", 0},
		"with --force":           {"volume restore " + heldClaim + " " + other + " --force", "", "the backup is of another claim, default/shop", 0},
		"after a yes":            {"volume restore " + heldClaim + " " + other, "yes\n", "persistentvolumeclaim/diary has the data of", 0},
		"after any other answer": {"volume restore " + heldClaim + " " + other + " --replace", "y\n", "skein: nothing was changed", 1},
	} {
		t.Run(name, func(t *testing.T) {
			c := onTerminal(t, newFake(), tt.line)
			if tt.answer != "" {
				c.sees("another claim, default/shop as of 2026-12-20T03:00:00Z. Type yes to replace the data: ")
				c.press(tt.answer)
			}
			if shown := c.ends(tt.code); !strings.Contains(shown, tt.want) || tt.answer == "" && strings.Contains(shown, "Type yes") {
				t.Errorf("the terminal shows:\n%s\nwant %q", shown, tt.want)
			}
		})
	}
}

func TestCtrlCWhileRestoringSaysWhatTheClaimHas(t *testing.T) {
	for mode, want := range map[string]string{
		"restores": "the restore was broken off: persistentvolumeclaim/diary keeps the data that it had",
		"restored": "no longer waiting: persistentvolumeclaim/diary has the data of the backup; the restart of Pods that use it goes on",
	} {
		t.Run(mode, func(t *testing.T) {
			f := newFake()
			f.mode = mode
			c := onTerminal(t, f, "volume restore "+heldClaim+" "+aBackup(t, "default/"+heldClaim)+" --replace")
			c.called("all data was sent")
			c.press("\x03")
			if shown := c.ends(130); !strings.Contains(shown, want) || !strings.Contains(shown, "hint: skein volume describe diary") {
				t.Errorf("the terminal shows:\n%s\nwant %q", shown, want)
			}
		})
	}
}
