package cli

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/cmdline"
	"github.com/skein-dev/skein/internal/dev/commandtree"
)

// testdata/released has a directory for each release, which lists the commands and flags that the
// release accepts. To add a release, check out its commit, run this command and copy the new
// directory here:
//
//	go test ./cli -run Released -write-release COMMIT
var writeRelease = flag.String("write-release", "", "record this build's command line as that of the given release")

// releasedLines reads the named file from the directory of every release and returns its lines,
// keyed by release. With -write-release it first writes the result of current to the file of that
// release.
func releasedLines(t *testing.T, name string, current func() []string) map[string][]string {
	t.Helper()
	if *writeRelease != "" {
		dir := filepath.Join("testdata", "released", *writeRelease)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.Join(current(), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	releases, err := os.ReadDir("testdata/released")
	if err != nil || len(releases) == 0 {
		t.Fatalf("testdata/released has %d entries (error %v), want at least one release", len(releases), err)
	}
	lines := map[string][]string{}
	for _, release := range releases {
		text, err := os.ReadFile(filepath.Join("testdata", "released", release.Name(), name))
		if err != nil {
			t.Fatal(err)
		}
		lines[release.Name()] = strings.Split(strings.TrimSpace(string(text)), "\n")
	}
	return lines
}

func TestReleasedCommandsAndFlags(t *testing.T) {
	current := commandtree.Facts(testApp())
	for release, facts := range releasedLines(t, "flags.txt", func() []string { return current }) {
		for _, fact := range facts {
			if !slices.Contains(current, fact) {
				t.Errorf("changed since release %s: %s", release, fact)
			}
		}
	}
}

// honored removes the flags that a release accepted and dropped, and that now take effect.
var honored = strings.NewReplacer(" --cascade=foreground", "")

// Each line has a command line and, after "=>", how the release parsed it.
func TestReleasedCommandLines(t *testing.T) {
	for release, lines := range releasedLines(t, "lines.txt", func() []string { return scriptLines(t) }) {
		for _, line := range lines {
			typed, want, _ := strings.Cut(line, " => ")
			if got := parseLine(typed); got != want && honored.Replace(got) != want {
				t.Errorf("%s\nis parsed as %s\nrelease %s parsed it as %s", typed, got, release, want)
			}
		}
	}
}

func parseLine(line string) string {
	inv, err := cmdline.Parse(testApp(), strings.Fields(line)[1:])
	if err != nil {
		return "error"
	}
	return strings.Join(append(inv.Argv(), inv.Trailing...), " ")
}

// scriptLines returns the valid command lines in the test scripts that can be split without a
// shell.
func scriptLines(t *testing.T) []string {
	t.Helper()
	scripts, err := filepath.Glob("testdata/script/*.txtar")
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for _, script := range scripts {
		text, err := os.ReadFile(script)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			typed, ok := strings.CutPrefix(strings.TrimSpace(line), "exec skein ")
			if !ok || strings.ContainsAny(typed, `'"$&|`) || strings.HasPrefix(typed, "__complete") {
				continue
			}
			typed = "skein " + typed
			if parsed := parseLine(typed); parsed != "error" {
				lines = append(lines, typed+" => "+parsed)
			}
		}
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}
