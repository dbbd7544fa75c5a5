package object

import (
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/protocol/compat"
)

// progressInConnect lists the kinds whose progress is computed by package connect, because the
// computation needs other objects too.
var progressInConnect = []string{KindDeployment}

// workloadParts are the descriptor fields that only kinds with a PodTemplate have.
const workloadParts = "Selector " + kind.WithoutRuns

// incomplete returns the descriptor fields that are unset but not listed in Without, or set
// although they are listed.
func incomplete(k *Kind) []string {
	var out []string
	without := strings.Fields(k.Without)
	if k.PodTemplate == nil {
		without = append(without, strings.Fields(workloadParts)...)
	}
	traits := reflect.ValueOf(k.Pods)
	for i := range traits.NumField() {
		if traits.Field(i).IsZero() != (k.PodTemplate == nil) {
			out = append(out, "Pods."+traits.Type().Field(i).Name)
		}
	}
	v := reflect.ValueOf(*k)
	for i := range v.NumField() {
		f := v.Type().Field(i)
		switch f.Type.Kind() {
		case reflect.Func, reflect.Slice:
			if f.Name == "Progress" { // required only if Awaits is Yes
				if k.Awaits == kind.Yes && v.Field(i).IsNil() && !slices.Contains(progressInConnect, k.Name) {
					out = append(out, f.Name)
				}
				continue
			}
			if f.Name == "KubernetesColumns" { // derived, like Columns
				continue
			}
			if f.Name == "Inherit" || f.Name == "Preview" || f.Name == "DeepCopy" { // optional
				continue
			}
			if f.IsExported() && v.Field(i).IsNil() != slices.Contains(without, f.Name) {
				out = append(out, f.Name)
			}
		case reflect.Uint8:
			if v.Field(i).IsZero() {
				out = append(out, f.Name)
			}
		}
	}
	for _, name := range without {
		if _, ok := v.Type().FieldByName(name); !ok {
			out = append(out, name)
		}
	}
	if k.Writer == "" {
		out = append(out, "Writer")
	}
	return out
}

func TestKindDescriptorsAreComplete(t *testing.T) {
	for _, k := range kinds {
		if missing := incomplete(k); len(missing) > 0 {
			t.Errorf("%s: set %s, or list them in Without", k.Name, strings.Join(missing, ", "))
		}
		if (k.PodTemplate != nil) != slices.Contains(workloads, k) {
			t.Errorf("%s: workloads must list exactly the kinds with a PodTemplate", k.Name)
		}
		if k.Pods.Adopted == Yes && k.Selector == nil {
			t.Errorf("%s adopts Pods but has no Selector", k.Name)
		}
		if k.Since > compat.Format {
			t.Errorf("%s requires format %d, but this build writes %d", k.Name, k.Since, compat.Format)
		}
	}
	bare := kind.New(Kind{Name: "Job", Without: "Default"}, kind.Parts[Revision]{})
	if missing := incomplete(kind.New(Kind{Awaits: Yes}, kind.Parts[Revision]{})); !slices.Contains(missing, "Progress") {
		t.Errorf("awaited kind without Progress: incomplete = %s, want Progress", missing)
	}
	workload := incomplete(kind.New(Kind{}, kind.Parts[Revision]{PodTemplate: func(*Revision) kind.PodTemplate { return kind.PodTemplate{} }}))
	for _, part := range strings.Fields(workloadParts + " Pods.Serve Pods.RollOut Pods.Adopted Pods.NamedOnce") {
		if !slices.Contains(workload, part) {
			t.Errorf("workload kind without %s not detected: incomplete = %s", part, workload)
		}
	}
	missing := incomplete(bare)
	for _, part := range []string{"Restore", "Deletion", "Writer", "Awaits", "Fields", "Columns", "Validate", "PodTemplate", "Spec"} {
		if !slices.Contains(missing, part) {
			t.Errorf("kind without %s not detected: incomplete = %s", part, missing)
		}
	}
}

// released reads a list from testdata/released. Each has what the previous release supports.
func released(t *testing.T, name string) []string {
	t.Helper()
	text, err := os.ReadFile("testdata/released/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Fields(string(text))
}

func TestNewKindsDeclareFormat(t *testing.T) {
	known := released(t, "kinds.txt")
	for _, k := range kinds {
		want := uint32(compat.Format)
		if slices.Contains(known, k.Name) {
			want = 0
		}
		if k.Since != want {
			t.Errorf("%s has Since = %d, want %d", k.Name, k.Since, want)
		}
	}
}

// accepted lists the Pod spec fields that users may set.
func accepted(f *schema.Field, path string) []string {
	var out []string
	if path != "" && (f.Verdict == schema.Accepted || f.Verdict == schema.Harmless) {
		out = append(out, path)
	}
	for name, child := range f.Children {
		out = append(out, accepted(child, schema.Dotted(path, name))...)
	}
	return out
}

// A node of the previous release would run a Pod without a field that it does not know.
func TestNewPodFieldsWaitForTheUpgrade(t *testing.T) {
	known := released(t, "podfields.txt")
	for _, path := range accepted(schema.NewField(podspec.Fields), "") {
		if !slices.Contains(known, path) {
			t.Errorf("%s does not support %s: refuse it in admission until the cluster has format %d, and then list it",
				compat.PreviousRelease, path, compat.Format)
		}
	}
}
