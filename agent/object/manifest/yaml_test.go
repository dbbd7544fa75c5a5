package manifest

import (
	"strings"
	"testing"
)

// The YAML parser reports the line before the error, or the start of the enclosing structure.
func TestYAMLErrorLine(t *testing.T) {
	const head = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: a\nspec:\n  containers:\n"
	for text, want := range map[string]string{
		head + "  - name: a\n   image: b\n":                                        "m.yaml:8: invalid YAML: did not find expected",
		head + "  - name: a\n    image: b\n   ports:\n    - containerPort: 80\n":   "m.yaml:9: ",
		head + "    - name: a\n      image: b\n   - name: c\n":                     "m.yaml:9: ",
		head + "  - name: a\n\timage: b\n":                                         "m.yaml:8: invalid YAML: found a tab",
		"apiVersion: v1\nkind: Pod\nmetadata:\n  name: a\n spec:\n  containers:\n": "m.yaml:5: ",
		"a: b\n---\n" + head + "  - name: a\n   image: b\n":                        "m.yaml:10: ",
	} {
		if _, err := Parse("m.yaml", []byte(text), ""); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s\ngot %v, want %s", text, err, want)
		}
	}
}

func TestUnclosedQuoteOrBracket(t *testing.T) {
	const head = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: a\n"
	const tail = "spec:\n  containers:\n  - name: a\n    image: \"b\"\n    args: ['c', \"d\"]\n"
	for text, want := range map[string]string{
		"  labels:\n    app: \"web\n    tier: \"front\"\n":     `m.yaml:6: invalid YAML: the quotation mark " in column 10 is not closed`,
		"  labels:\n    app: 'web # it\n":                      `m.yaml:6: invalid YAML: the quotation mark ' in column 10 is not closed`,
		"  labels: {app: web\n":                                `m.yaml:5: invalid YAML: the bracket { in column 11 is not closed`,
		"  labels: {app: \"web}\n":                             `m.yaml:5: invalid YAML: the quotation mark " in column 17 is not closed`,
		"  finalizers: [a, b # two\n":                          `m.yaml:5: invalid YAML: the bracket [ in column 15 is not closed`,
		"  annotations:\n    a: \"one\n      two\"\n   b: c\n": `m.yaml:8: invalid YAML: did not find expected key`,
	} {
		if _, err := Parse("m.yaml", []byte(head+text+tail), ""); err == nil || err.Error() != want {
			t.Errorf("%s\ngot  %v\nwant %s", text, err, want)
		}
	}
	if _, err := Parse("m.yaml", []byte(head+"  annotations: {a: \"one\n    two\",\n    b: it's}\n"+tail), ""); err != nil {
		t.Errorf("quotes and brackets closed on a later line: %v", err)
	}
}

func TestUnderindentedFieldHint(t *testing.T) {
	const pods = "spec:\n  containers:\n  - name: a\n    image: b\n"
	for text, want := range map[string]string{
		"apiVersion: v1\nkind: Pod\nmetadata:\nname: a\n" + pods: "m.yaml:4: pod: name: unknown field; indent it under metadata",
		"apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  name: a\nspec:\n  selector:\n    matchLabels: {app: a}\n  template:\n    metadata:\n      labels: {app: a}\n" +
			"  spec:\n    containers:\n    - name: a\n      image: b\n": `m.yaml:11: deployment "a": spec.spec: unknown field; indent it under template`,
		"apiVersion: v1\nkind: Pod\nmetadata:\n  name: a\n" + pods + "    resources:\n    limits: {cpu: 1}\n": `m.yaml:10: pod "a": spec.containers[0].limits: unknown field; indent it under resources`,
		"apiVersion: v1\nkind: Pod\nmetadata:\n  name: a\n" + pods + "  name: a\n":                            `m.yaml:9: pod "a": spec.name: unknown field`,
	} {
		if _, err := Parse("m.yaml", []byte(text), ""); err == nil || err.Error() != want {
			t.Errorf("%s\ngot  %v\nwant %s", text, err, want)
		}
	}
}
