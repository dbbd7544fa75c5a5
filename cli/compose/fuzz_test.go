package compose

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// FuzzConvert checks that any input is either refused with a reason or converted to a valid
// manifest.
func FuzzConvert(f *testing.F) {
	files, err := filepath.Glob("testdata/*/*compose.y*ml")
	if err != nil || len(files) == 0 {
		f.Fatalf("no sample projects found: %v", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(string(text))
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, word := range []string{"include", "file", "..", "~", "/dev", "/proc", "/etc"} {
			if strings.Contains(text, word) {
				return // the input could read local files, including endless ones
			}
		}
		file := filepath.Join(t.TempDir(), "compose.yaml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		manifest, err := Convert(t.Context(), Options{Files: []string{file}, Name: "fuzz"})
		var refused Refusals
		if errors.As(err, &refused) {
			if len(refused) == 0 || refused[0].Text == "" {
				t.Fatalf("refused without a reason: %v", refused)
			}
			return
		}
		if err != nil {
			t.Fatalf("got error %v, want success or a refusal", err)
		}
		documents, err := manifest.Documents()
		if err != nil {
			t.Fatal(err)
		}
		for _, document := range documents {
			var object struct {
				Kind     string `yaml:"kind"`
				Metadata struct {
					Name string `yaml:"name"`
				} `yaml:"metadata"`
			}
			if err := yaml.Unmarshal(document.Text, &object); err != nil || object.Kind == "" || object.Metadata.Name == "" {
				t.Fatalf("got a document that is invalid or lacks a kind or name (error %v):\n%s", err, document.Text)
			}
		}
	})
}

// FuzzUnset checks that each variable that findUnset returns appears on the reported line.
func FuzzUnset(f *testing.F) {
	f.Add("A=$b\nC='$d'\n# $e\nF=\"x$$y ${z} ${u:-1}\"\n", true)
	f.Add("image: a:${TAG}\n", false)
	f.Fuzz(func(t *testing.T, text string, isEnvFile bool) {
		lines := strings.Split(text, "\n")
		for _, u := range findUnset(text, isEnvFile, func(string) bool { return false }) {
			if u.line < 1 || u.line > len(lines) || !strings.Contains(lines[u.line-1], u.text) || !strings.Contains(u.text, u.name) {
				t.Fatalf("findUnset returned %+v, which does not appear on line %d of %q", u, u.line, text)
			}
		}
	})
}
