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

// Who takes a lab down must know where the next command goes.
func TestForgetTellsWhichContextIsSelected(t *testing.T) {
	for name, tt := range map[string]struct {
		current, previous string
		selected, said    string
	}{
		"the one before":           {current: "lab-x", previous: "office", selected: "office", said: `the context is "office" again`},
		"none before":              {current: "lab-x", said: "no context is selected now"},
		"one that is gone":         {current: "lab-x", previous: "old", said: "no context is selected now"},
		"another was selected yet": {current: "office", previous: "office", selected: "office"},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "skein", "config.json")
			config := &skeinv1.ClientConfig{Current: tt.current, Contexts: []*skeinv1.ClientContext{{Name: "office"}, {Name: "lab-x"}}}
			if err := writeConfig(path, config); err != nil {
				t.Fatal(err)
			}
			var out bytes.Buffer
			l := &Lab{state: state{Name: "x", ConfigPath: path, Context: "lab-x", Previous: tt.previous}, out: &out}
			if err := l.forget(t.Context()); err != nil {
				t.Fatal(err)
			}
			config, err := readConfig(path)
			if err != nil || config.GetCurrent() != tt.selected || len(config.GetContexts()) != 1 {
				t.Errorf("left %v, %v", config, err)
			}
			if !strings.Contains(out.String(), tt.said) || (out.Len() == 0) != (tt.said == "") {
				t.Errorf("said %q, want %q", &out, tt.said)
			}
		})
	}
}

func TestForgetRemovesOnlyTheDefaultDirectory(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	for dir, wantKept := range map[string]bool{filepath.Join(home, ".config", "skein"): false, filepath.Join(home, "work"): true} {
		path := filepath.Join(dir, "config.json")
		if err := writeConfig(path, &skeinv1.ClientConfig{Contexts: []*skeinv1.ClientContext{{Name: "lab-x"}}}); err != nil {
			t.Fatal(err)
		}
		l := &Lab{state: state{Name: "x", ConfigPath: path, Context: "lab-x"}, out: io.Discard}
		if err := l.forget(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(dir); (err == nil) != wantKept {
			t.Errorf("%s: got %v, want kept = %v", dir, err, wantKept)
		}
	}
}
