package cli

import (
	"fmt"
	"os"
	"testing"

	"github.com/skein-dev/skein/cli/internal/clitest"
)

func TestVolumeRestoreConfirmsOtherClaim(t *testing.T) {
	own, other := clitest.BackupFile(t, "default/"+heldClaim), clitest.BackupFile(t, "default/shop")
	for name, tt := range map[string]struct {
		line, answer, want string
		code               int
	}{
		"same claim":    {"volume restore " + heldClaim + " " + own + " --replace", "", "persistentvolumeclaim/diary restored with data from", 0},
		"empty claim":   {"volume restore copy " + other, "", "the backup is of another claim, default/shop", 0},
		"with --force":  {"volume restore " + heldClaim + " " + other + " --force", "", "the backup is of another claim, default/shop", 0},
		"with --yes":    {"volume restore " + heldClaim + " " + other + " --yes", "", "the backup is of another claim, default/shop", 0},
		"confirmed":     {"volume restore " + heldClaim + " " + other, "yes\n", "persistentvolumeclaim/diary restored with data from", 0},
		"not confirmed": {"volume restore " + heldClaim + " " + other + " --replace", "y\n", "skein: nothing was changed", 1},
	} {
		t.Run(name, func(t *testing.T) {
			c := onTerminal(t, newFake(), tt.line)
			if tt.answer != "" {
				c.waitForText("another claim, default/shop as of 2026-12-20T03:00:00Z. Type yes to replace the data: ")
				c.press(tt.answer)
			}
			if shown := c.waitForExit(tt.code); !shows(shown, tt.want) || tt.answer == "" && shows(shown, "Type yes") {
				t.Errorf("the terminal shows:\n%s\nwant %q", shown, tt.want)
			}
		})
	}
}

func TestInterruptVolumeRestore(t *testing.T) {
	for mode, want := range map[string]string{
		"restores": "the restore was interrupted: persistentvolumeclaim/diary keeps its previous data",
		"restored": "stopped waiting: persistentvolumeclaim/diary was restored, and its Pods are still being restarted",
	} {
		t.Run(mode, func(t *testing.T) {
			f := newFake()
			f.mode = mode
			c := onTerminal(t, f, "volume restore "+heldClaim+" "+clitest.BackupFile(t, "default/"+heldClaim)+" --replace")
			c.waitForCall("all data was sent")
			c.press("\x03")
			if shown := c.waitForExit(130); !shows(shown, want) || !shows(shown, "hint: skein volume describe diary") {
				t.Errorf("the terminal shows:\n%s\nwant %q", shown, want)
			}
		})
	}
}

func TestVolumeBackupToBucketShowsProgress(t *testing.T) {
	c := onTerminal(t, newFake(), "volume backup endless")
	c.waitForText("1Gi of 4Gi")
	c.press("\x03")
	c.waitForExit(130)
}

func TestVolumeRestoreShowsProgress(t *testing.T) {
	file := clitest.BackupFile(t, "default/"+heldClaim)
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}

	for source, want := range map[string]string{
		file:                        fmt.Sprintf("B of %dB", info.Size()),
		"--from 2026-12-20T030000Z": "restoring wal [=====",
	} {
		f := newFake()
		f.mode = "restores"
		c := onTerminal(t, f, "volume restore "+heldClaim+" "+source+" --replace")
		c.waitForCall("all data was sent")
		c.waitForText(want)
		c.press("\x03")
		c.waitForExit(130)
	}
}
