package mirror

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

func TestCopiesOfUnknownVolumeStay(t *testing.T) {
	t.Parallel()
	for _, unknown := range []bool{true, false} {
		s := newIdleSupervisor(t)
		s.cfg.Keeps = func(string) bool { return unknown }
		dirs := []string{s.copyDir("pvc-1"), s.retiredDir("pvc-1", mirrorstate.RetiredPrefix+"1")}
		for _, dir := range dirs {
			if err := os.MkdirAll(dir, 0o700); err != nil {
				t.Fatal(err)
			}
		}

		if _, err := s.scan(); err != nil {
			t.Fatal(err)
		}
		if err := s.discardUnneeded("pvc-1", map[string]mirror.Meta{"pvc-1": {Image: "b"}}, false); err != nil {
			t.Fatal(err)
		}
		for _, dir := range dirs {
			if _, err := os.Stat(dir); (err == nil) != unknown {
				t.Errorf("unknown = %v: stat %s returned %v", unknown, dir, err)
			}
		}
	}
}

func TestAdoptedCopyIsRecognizedUnderAnotherNodeName(t *testing.T) {
	t.Parallel()
	for image, wantKept := range map[string]bool{"b": true, "other": false} {
		s := newIdleSupervisor(t)
		members := []mirrorstate.Member{{Image: "a", Node: s.cfg.Name}, {Image: "b", Node: "former"}}
		body, _ := json.Marshal(mirror.Meta{Image: "b", Record: mirrorstate.New(0, 1<<20, members...)})
		path := filepath.Join(s.copyDir("pvc-1"), "copy.json")
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, body, 0o600)); err != nil {
			t.Fatal(err)
		}

		adopted := mirrorstate.New(1, 1<<20, mirrorstate.Member{Image: image, Node: s.cfg.Name})
		if err := s.retireIfSuperseded("pvc-1", storage.NodeMirror{Record: adopted}); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(path); (err == nil) != wantKept {
			t.Errorf("with a record for image %s: stat returned %v", image, err)
		}
	}
}
