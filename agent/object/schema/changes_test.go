package schema

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestChanges(t *testing.T) {
	type object = map[string]any
	old := object{"image": "app:1", "args": []string{"a", "b"}, "env": []object{{"name": "A", "value": "1"}}, "same": 1}
	next := object{"image": "app:2", "args": []string{"a"}, "env": []object{{"name": "A", "value": "2"}}, "same": 1, "new": true}
	got, err := Changes("spec", old, next)
	if err != nil {
		t.Fatal(err)
	}
	want := []Change{
		{"spec.args", `["a","b"]`, `["a"]`},
		{"spec.env[0].value", `"1"`, `"2"`},
		{"spec.image", `"app:1"`, `"app:2"`},
		{"spec.new", "", "true"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("changes (-want +got):\n%s", diff)
	}
}
