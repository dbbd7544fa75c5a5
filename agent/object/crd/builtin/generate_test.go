package builtin

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

var update = flag.Bool("update", false, "rewrite the packed definitions")

type object = map[string]any

// TestDefinitionsAreCurrent generates the definitions and compares them with the embedded ones.
func TestDefinitionsAreCurrent(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, err := exec.CommandContext(t.Context(), "go", "list", "-f", "{{.Module.Dir}}", "sigs.k8s.io/gateway-api/apis/v1").Output()
	check(err)
	for _, name := range Names() {
		plural, group, _ := strings.Cut(name, ".")
		source, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "config", "crd", "standard", group+"_"+plural+".yaml"))
		check(err)
		var def object
		check(yaml.Unmarshal(source, &def))
		versions := establish(def)
		for _, v := range versions {
			dropDescriptions(v["schema"].(object)["openAPIV3Schema"])
		}
		full, err := json.Marshal(def)
		check(err)
		for _, v := range versions {
			delete(v, "schema")
		}
		summary, err := json.Marshal(def)
		check(err)

		if got, _ := Load(name); bytes.Equal(got, full) && bytes.Equal(Summary(name), summary) {
			continue
		}
		if !*update {
			t.Errorf("the definition %s is out of date; run go test ./agent/object/crd/builtin -update", name)
			continue
		}
		var buf bytes.Buffer
		w := gzip.NewWriter(&buf)
		_, err = w.Write(full)
		check(err)
		check(w.Close())
		check(os.WriteFile(filepath.Join("packed", name+".json.gz"), buf.Bytes(), 0o600))
		check(os.WriteFile(filepath.Join("packed", name+".summary.json"), summary, 0o600))
	}
}

// establish sets the defaults and the status that a stored definition would have, and returns its
// versions.
func establish(def object) (versions []object) {
	spec := def["spec"].(object)
	spec["conversion"] = object{"strategy": "None"}
	var stored []any
	for _, v := range spec["versions"].([]any) {
		v := v.(object)
		versions = append(versions, v)
		if v["storage"] == true {
			stored = append(stored, v["name"])
		}
	}
	def["status"] = object{
		"acceptedNames":  spec["names"],
		"storedVersions": stored,
		"conditions": []object{
			{"type": "NamesAccepted", "status": "True", "reason": "NoConflicts", "message": "no conflicts found"},
			{"type": "Established", "status": "True", "reason": "InitialNamesAccepted", "message": "the definition is built in"},
		},
	}
	return versions
}

// dropDescriptions removes the descriptions from a schema. It keeps properties that are named
// "description".
func dropDescriptions(value any) {
	schema, ok := value.(object)
	if !ok {
		return
	}
	delete(schema, "description")
	properties, _ := schema["properties"].(object)
	for _, p := range properties {
		dropDescriptions(p)
	}
	dropDescriptions(schema["items"])
	dropDescriptions(schema["additionalProperties"])
}
