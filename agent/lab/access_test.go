package lab

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// After taking a lab down, the user must be told which cluster the next command will reach.
func TestRemoveContextReportsCurrentContext(t *testing.T) {
	for name, tt := range map[string]struct {
		current, previous string
		selected, output  string
	}{
		"previous context exists":    {current: "lab-x", previous: "office", selected: "office", output: `switched back to context "office"`},
		"no previous context":        {current: "lab-x", output: "no context is selected"},
		"previous context deleted":   {current: "lab-x", previous: "old", output: "no context is selected"},
		"another context is current": {current: "office", previous: "office", selected: "office"},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "skein", "config.json")
			config := &skeinv1.ClientConfig{Current: tt.current, Contexts: []*skeinv1.ClientContext{{Name: "office"}, {Name: "lab-x"}}}
			if err := writeConfig(path, config); err != nil {
				t.Fatal(err)
			}
			var out bytes.Buffer
			l := &Lab{state: state{Name: "x", ConfigPath: path, Context: "lab-x", Previous: tt.previous}, out: &out}
			if err := l.removeContext(t.Context()); err != nil {
				t.Fatal(err)
			}
			config, err := readConfig(path)
			if err != nil || config.GetCurrent() != tt.selected || len(config.GetContexts()) != 1 {
				t.Errorf("readConfig() = %v, %v; want one context and the expected selection", config, err)
			}
			if !strings.Contains(out.String(), tt.output) || (out.Len() == 0) != (tt.output == "") {
				t.Errorf("got output %q, want %q", &out, tt.output)
			}
		})
	}
}

func TestRemoveContextDeletesOnlyDefaultDirectory(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	for dir, wantKept := range map[string]bool{filepath.Join(home, ".config", "skein"): false, filepath.Join(home, "work"): true} {
		path := filepath.Join(dir, "config.json")
		if err := writeConfig(path, &skeinv1.ClientConfig{Contexts: []*skeinv1.ClientContext{{Name: "lab-x"}}}); err != nil {
			t.Fatal(err)
		}
		l := &Lab{state: state{Name: "x", ConfigPath: path, Context: "lab-x"}, out: io.Discard}
		if err := l.removeContext(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(dir); (err == nil) != wantKept {
			t.Errorf("stat %s: got error %v, want kept = %v", dir, err, wantKept)
		}
	}
}
