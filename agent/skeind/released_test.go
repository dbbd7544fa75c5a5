package main

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/commandtree"
)

// testdata/released has a file for each release, with the commands and flags that it accepts.
// To add a release, run this in a checkout of its commit and copy the new file:
//
//	go test ./agent/skeind -run Released -write-release COMMIT
var writeRelease = flag.String("write-release", "", "record this build's command line as that of the given release")

func TestReleasedCommandsAndFlags(t *testing.T) {
	t.Setenv("HOME", "/root") // The default of one flag is derived from it.
	now := commandtree.Facts(app())
	if *writeRelease != "" {
		path := filepath.Join("testdata", "released", *writeRelease+".txt")
		if err := os.WriteFile(path, []byte(strings.Join(now, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	releases, err := os.ReadDir("testdata/released")
	if err != nil || len(releases) == 0 {
		t.Fatalf("found %d releases: %v", len(releases), err)
	}
	for _, release := range releases {
		text, err := os.ReadFile(filepath.Join("testdata", "released", release.Name()))
		if err != nil {
			t.Fatal(err)
		}
		for fact := range strings.Lines(string(text)) {
			if fact = strings.TrimSpace(fact); !slices.Contains(now, fact) {
				t.Errorf("changed since %s was recorded: %s", release.Name(), fact)
			}
		}
	}
}
