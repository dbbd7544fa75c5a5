package compose

import (
	"errors"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "update the golden files")

// Each directory in testdata is a realistic project. Its golden.txt holds the warnings or refusals
// and the resulting manifest.
func TestConvertGolden(t *testing.T) {
	files, err := filepath.Glob("testdata/*/*compose.y*ml")
	if err != nil || len(files) == 0 {
		t.Fatalf("no sample projects found: %v", err)
	}
	for _, file := range files {
		dir := filepath.Dir(file)
		t.Run(filepath.Base(dir), func(t *testing.T) {
			got := convertToText(t, Options{Files: []string{file}, Environ: []string{"HOME=/home/ann"}, Root: "testdata/machine"})
			checkGolden(t, filepath.Join(dir, "golden.txt"), got)
		})
	}
}

// checkGolden compares got with a file, in which /home/ann stands for the working directory.
func checkGolden(t *testing.T, golden, got string) {
	t.Helper()
	wd, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	got = strings.ReplaceAll(got, wd, "/home/ann")

	if *update {
		if err := os.WriteFile(golden, []byte(got), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", golden, diff)
	}
}

// convertToText converts a project and returns its notes and manifest as text.
func convertToText(t *testing.T, options Options) string {
	t.Helper()
	manifest, err := Convert(t.Context(), options)
	var refused Refusals
	if errors.As(err, &refused) {
		return formatNotes("refused", refused)
	}
	if err != nil {
		t.Fatal(err)
	}
	documents, err := manifest.Documents()
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	out.WriteString(formatNotes("warning", manifest.Warnings))
	for _, local := range manifest.LocalCopies {
		out.WriteString("copied: " + local.At + ": " + local.Claim + "\n")
	}
	for _, note := range manifest.NodePaths {
		out.WriteString("host path: " + note.String() + "\n")
	}
	for _, document := range documents {
		out.WriteString("--- # " + document.At + "\n" + string(document.Text))
	}
	return out.String()
}

func formatNotes(prefix string, notes []Note) string {
	var out strings.Builder
	for _, note := range notes {
		out.WriteString(prefix + ": " + note.String() + "\n")
		if note.Hint != "" {
			out.WriteString("  hint: " + note.Hint + "\n")
		}
	}
	return out.String()
}
