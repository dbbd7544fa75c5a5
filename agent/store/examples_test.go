package store

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/workloads"
)

const (
	examples     = "../../docs/examples"
	examplesPage = "../../docs/deploy/examples.md"
)

// These patterns find the Secrets and keys that the commands in an example's header create.
var (
	createSecretRE = regexp.MustCompile(`skein create secret generic (\S+)((?:[^\n]*\\\n#)*[^\n]*)`)
	secretKeyRE    = regexp.MustCompile(`--(?:random|from-literal) ([^\s=]+)`)
)

// All examples must apply together in one namespace. Only two warnings are expected: about exposed
// ports, and about the Secret that the example's header tells the user to create. That Secret must
// have all keys that the example reads.
func TestExamplesApply(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(examples, "*.yaml"))
	if err != nil || len(files) < 9 {
		t.Fatalf("Glob() = %q, %v; want at least 9 examples", files, err)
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
			header, _, _ := strings.Cut(string(text), "apiVersion:")
			if !strings.Contains(header, "skein apply -f "+name) {
				t.Errorf("header has no apply command:\n%s", header)
			}
			if !strings.Contains(string(page), "(../examples/"+name+")") {
				t.Errorf("%s does not link to the example", examplesPage)
			}
			secrets := map[string][]string{}
			for _, m := range createSecretRE.FindAllStringSubmatch(header, -1) {
				for _, key := range secretKeyRE.FindAllStringSubmatch(m[2], -1) {
					secrets[m[1]] = append(secrets[m[1]], key[1])
				}
			}
			list := manifests(t, string(text))
			done, err := s.Apply(t.Context(), admin, list, ApplyOptions{})
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range done.Results {
				warnings := slices.DeleteFunc(r.Warnings, func(w string) bool {
					return strings.Contains(w, "on every node to all clients") || strings.Contains(w, "is waiting for Secret")
				})
				if r.Action != manifest.Created || len(warnings) > 0 {
					t.Errorf("%s: got %s with warnings %q, want created with none", r.Key, r.Action, warnings)
				}
			}
			for _, obj := range done.Objects {
				if template, hasTemplate := object.PodTemplateOf(obj); hasTemplate {
					for name, keys := range workloads.SecretKeys(template.Spec) {
						for _, key := range keys {
							if !slices.Contains(secrets[name], key) {
								t.Errorf("%s reads key %q of Secret %q, which no command in the header creates", object.KeyOf(obj), key, name)
							}
						}
					}
				}
			}
		})
	}
}
