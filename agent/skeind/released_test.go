package main

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/dev/commandtree"
)

// testdata/released has one file per release, which lists the commands and flags of that release.
// To add a release, check out its commit, run the following command and copy the new file:
//
//	go test ./agent/skeind -run Released -write-release COMMIT
var writeRelease = flag.String("write-release", "", "record this build's command line as that of the given release")

func TestReleasedCommandsAndFlags(t *testing.T) {
	t.Setenv("HOME", "/root") // the default of --docker-config depends on HOME
	now := commandtree.Facts(app())
	if *writeRelease != "" {
		path := filepath.Join("testdata", "released", *writeRelease+".txt")
		if err := os.WriteFile(path, []byte(strings.Join(now, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	releases, err := os.ReadDir("testdata/released")
	if err != nil || len(releases) == 0 {
		t.Fatalf("reading testdata/released: got %d releases, %v; want at least one", len(releases), err)
	}
	for _, release := range releases {
		text, err := os.ReadFile(filepath.Join("testdata", "released", release.Name()))
		if err != nil {
			t.Fatal(err)
		}
		for fact := range strings.Lines(string(text)) {
			fact = strings.TrimSpace(fact)
			if !slices.Contains(now, fact) {
				t.Errorf("changed since %s was recorded: %s", release.Name(), fact)
			}
		}
	}
}
