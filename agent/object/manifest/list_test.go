package manifest

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/printer"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// deploymentList is a typed list as the Kubernetes API returns it: items may omit apiVersion and
// kind.
const deploymentList = `apiVersion: apps/v1
kind: DeploymentList
metadata: {resourceVersion: "7"}
items:
- metadata: {name: a}
  spec:
    selector: {matchLabels: {app: a}}
    template:
      metadata: {labels: {app: a}}
      spec: {containers: [{name: a, image: "a:1"}]}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: b}
  spec:
    selector: {matchLabels: {app: b}}
    template:
      metadata: {labels: {app: b}}
      spec: {containers: [{name: b, image: "b:1"}]}
`

func TestParseList(t *testing.T) {
	got, err := Parse("x.yaml", []byte(deploymentList), "")
	if err != nil || len(got) != 2 || got[0].Key().Name != "a" || got[1].Key().Name != "b" || got[1].Line != 11 {
		t.Fatalf("Parse = %v, %v; want Deployment a, and Deployment b on line 11", got, err)
	}
	printed, err := printer.Document(append(serviceRows(t), stored(t, objecttest.Deployment)), skeinv1.Format_FORMAT_YAML, false)
	if err != nil {
		t.Fatal(err)
	}
	text := "apiVersion: v1\nkind: Namespace\nmetadata: {name: x}\n---\n" + string(printed)
	if got, err = Parse("x.yaml", []byte(text), ""); err != nil || len(got) != len(serviceRows(t))+2 {
		t.Errorf("parsing a Namespace and a printed List: got %d objects, %v; want all of them", len(got), err)
	}
}

func TestListErrorLocation(t *testing.T) {
	tests := map[string]struct{ old, new, want string }{
		"a field":         {"{name: b}\n  spec:\n", "{name: b}\n  spec:\n    replcas: 3\n", `x.yaml:15: deployment "b": items[1].spec.replcas: unknown field; did you mean replicas?`},
		"another kind":    {"apiVersion: apps/v1\n  kind: Deployment", "apiVersion: v1\n  kind: Pod", "x.yaml:12: items[1].kind: a DeploymentList cannot contain other kinds"},
		"an unknown list": {"DeploymentList", "DeploymntList", `x.yaml:2: kind: unknown kind "Deploymnt"`},
		"another version": {"apps/v1\nkind: D", "v1\nkind: D", `x.yaml:1: apiVersion: "v1" is not a valid apiVersion for kind DeploymentList`},
		"untyped List":    {"apps/v1\nkind: DeploymentList", "v1\nkind: List", "x.yaml:5: items[0].kind: is required"},
		"twice":           {"{name: b}", "{name: a}", `x.yaml:11: items[1]: deployment "a" is specified twice, first on line 5`},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			_, err := Parse("x.yaml", []byte(objecttest.Edit(t, deploymentList, tt.old, tt.new)), "")
			if err == nil || strings.SplitN(err.Error(), "\n", 2)[0] != tt.want {
				t.Errorf("got %v\nwant %s", err, tt.want)
			}
		})
	}
}

func TestTabIndentedJSONInYAML(t *testing.T) {
	text := "---\napiVersion: v1\nkind: Namespace\nmetadata: {name: a}\n---\n{\n\t\"apiVersion\": \"v1\",\n\t\"kind\": \"Namespace\",\n\t\"metadata\": {\"name\": \"b\"}\n}\n"
	got, err := Parse("x", []byte(text), "")
	if err != nil || len(got) != 2 || got[1].Line != 6 {
		t.Errorf("Parse = %v, %v; want 2 objects, the second on line 6", got, err)
	}
	_, err = Parse("x", []byte(strings.Replace(text, "\"Namespace\"", "\"Namespac\"", 1)), "")
	if err == nil || !strings.HasPrefix(err.Error(), "x:8: kind: ") {
		t.Errorf("got %v, want an error on line 8", err)
	}
}
