package compose

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRemoteFileCannotReadLocalFiles(t *testing.T) {
	outside := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(outside, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("HOME", filepath.Dir(outside))
	t.Chdir(writeProject(t, map[string]string{"own.conf": "x", ".env": "A=b\n"}))
	if err := os.Symlink(outside, "link"); err != nil {
		t.Fatal(err)
	}
	const url = "https://example.com/compose.yaml"
	for line, refused := range map[string]bool{
		"volumes: [./new:/c]":                            false,
		"env_file: .env":                                 false,
		"volumes: [./own.conf:/c]":                       true,
		"volumes: [~/key:/c]":                            true,
		"volumes: [../shop:/c]":                          true,
		"volumes: [./link:/c]":                           true,
		"env_file: " + outside:                           true,
		"secrets: [k]}}\nsecrets: {k: {file: " + outside: true,
	} {
		text := "services: {web: {image: web, " + line + "}}\n"
		_, err := Convert(t.Context(), Options{
			Files: []string{url}, Texts: map[string][]byte{url: []byte(text)}, Name: "p",
		})
		var notes Refusals
		if got := errors.As(err, &notes) && strings.Contains(notes[0].Text, "from a URL cannot use the local path"); got != refused || err != nil && !refused {
			t.Errorf("%s: got error %v, want refused = %v", line, err, refused)
		}
	}
}

func TestStdinUsesWorkingDirectory(t *testing.T) {
	t.Chdir(writeProject(t, map[string]string{".env": "TAG=v2\n"}))
	manifest, err := Convert(t.Context(), Options{Files: []string{Stdin}, Texts: map[string][]byte{Stdin: []byte("services: {web: {image: \"web:${TAG}\"}}\n")}})
	if err != nil {
		t.Fatal(err)
	}
	if manifest.Project != "shop" || manifest.Source != Stdin || manifest.Objects[1].At != "stdin:1" {
		t.Errorf("got project %s, source %s, line %s; want shop, -, stdin:1", manifest.Project, manifest.Source, manifest.Objects[1].At)
	}
}
