package compose

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

func TestMissingDirs(t *testing.T) {
	m, err := convertStored(t, `
services:
  app: {image: x, volumes: [./site:/site, ./site/cache:/cache, "./typo:/typo:ro", ./app.db:/app.db]}
  db: {image: x, volumes: [./pgdata:/data]}
  dump: {image: x, volumes: ["./pgdata:/data:ro"]}`, Stored{}, "site/index.html", "app.db")
	if err != nil {
		t.Fatal(err)
	}

	// ./typo has a warning of its own, because no service can fill it.
	want := []MissingDir{{Claim: "dir-site", Path: "./site/cache"}, {Claim: "dir-pgdata", Path: "./pgdata"}}
	if diff := cmp.Diff(want, m.MissingDirs, cmpopts.IgnoreFields(MissingDir{}, "At")); diff != "" {
		t.Errorf("MissingDirs (-want +got):\n%s", diff)
	}
}

// A link to itself stands in for missing permissions, which do not stop root.
func TestUnreadableDirIsNotReportedAsAbsent(t *testing.T) {
	for _, target := range []string{"disk", "unmounted"} {
		for _, mount := range []string{"../disk:/data", "../disk/pgdata:/data", "../disk:/data:ro"} {
			base := t.TempDir()
			if err := os.Symlink(target, filepath.Join(base, "disk")); err != nil {
				t.Fatal(err)
			}

			if got := convertSibling(t, base, "shop", mount).MissingDirs; len(got) != 1 || got[0].Err == nil {
				t.Errorf("%s through a link to %s: got %+v, want one unreadable directory", mount, target, got)
			}
		}
	}
}
