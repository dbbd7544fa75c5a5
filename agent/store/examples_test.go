package store

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
)

const (
	examples     = "../../docs/examples"
	examplesPage = "../../docs/deploy/examples.md"
)

// created finds the keys that a command in the head of an example gives a Secret.
var (
	created = regexp.MustCompile(`skein create secret generic (\S+)((?:[^\n]*\\\n#)*[^\n]*)`)
	given   = regexp.MustCompile(`--(?:random|from-literal) ([^\s=]+)`)
)

// All examples run side by side in one namespace, each of them as its head says: applied with no
// warning but that of open ports and of the Secret that is made before, which has all keys that it reads.
func TestExamplesAreAppliedAsTheySay(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(examples, "*.yaml"))
	if err != nil || len(files) < 9 {
		t.Fatalf("found %q, %v", files, err)
	}
	page, err := os.ReadFile(examplesPage)
	if err != nil {
		t.Fatal(err)
	}
	s := newStore()
	for _, file := range files {
		name := filepath.Base(file)
		t.Run(name, func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			head, _, _ := strings.Cut(string(text), "apiVersion:")
			if !strings.Contains(head, "skein apply -f "+name) {
				t.Errorf("its head does not say how to apply it:\n%s", head)
			}
			if !strings.Contains(string(page), "(../examples/"+name+")") {
				t.Errorf("%s has no link to it", examplesPage)
			}
			secrets := map[string][]string{}
			for _, m := range created.FindAllStringSubmatch(head, -1) {
				for _, key := range given.FindAllStringSubmatch(m[2], -1) {
					secrets[m[1]] = append(secrets[m[1]], key[1])
				}
			}
			list := manifests(t, string(text))
			done, err := s.Apply(t.Context(), Writer{}, list, ApplyOptions{})
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range done.Results {
				warnings := slices.DeleteFunc(r.Warnings, func(w string) bool {
					return strings.Contains(w, "of every node to everybody") || strings.Contains(w, "waits for the Secret") ||
						strings.Contains(w, "two writers") && strings.Contains(head, "two Pods can write")
				})
				if r.Action != manifest.Created || len(warnings) > 0 {
					t.Errorf("%s: %s, with the warnings %q", r.Key, r.Action, warnings)
				}
			}
			for _, obj := range done.Objects {
				if template, makes := object.PodTemplateOf(obj); makes {
					for name, keys := range secretKeys(template.Spec) {
						for _, key := range keys {
							if !slices.Contains(secrets[name], key) {
								t.Errorf("%s reads the key %q of the Secret %q, which no command in its head gives", object.KeyOf(obj), key, name)
							}
						}
					}
				}
			}
		})
	}
}
