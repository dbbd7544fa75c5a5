package object

import (
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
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
			if f.Name == "NewIn" || f.Name == "Inherit" || f.Name == "Preview" || f.Name == "DeepCopy" { // optional
				continue
			}
			if f.IsExported() && v.Field(i).IsNil() != slices.Contains(without, f.Name) {
				out = append(out, f.Name)
			}
		case reflect.Uint8, reflect.Uint32:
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
		if k.Since > FormatNewest {
			t.Errorf("%s requires format %d, but this build writes %d", k.Name, k.Since, FormatNewest)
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
	for _, part := range []string{"Since", "Restore", "Deletion", "Writer", "Awaits", "Fields", "Columns", "Validate", "PodTemplate", "Spec"} {
		if !slices.Contains(missing, part) {
			t.Errorf("kind without %s not detected: incomplete = %s", part, missing)
		}
	}
}

// releasedKinds are the only kinds that versions with stored format 4 support.
var releasedKinds = strings.Fields(`Pod Deployment Revision Service EndpointSlice NetworkPolicy PodDisruptionBudget ConfigMap Secret
	Node Namespace Event Image Selection Token Keyring Authority`)

func TestNewKindsDeclareFormat(t *testing.T) {
	for _, k := range kinds {
		if released := slices.Contains(releasedKinds, k.Name); released != (k.Since == FormatReleased) {
			t.Errorf("%s has Since = %d; kinds that versions with stored format %d do not support need a newer format", k.Name, k.Since, FormatReleased)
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

// testdata/format4.txt lists the Pod fields that versions with stored format 4 support. Every field
// accepted since then must declare the format that introduced it.
func TestNewPodFieldsDeclareFormat(t *testing.T) {
	text, err := os.ReadFile("testdata/format4.txt")
	if err != nil {
		t.Fatal(err)
	}
	released := strings.Fields(string(text))
	current := accepted(schema.NewField(podspec.Fields), "")
	slices.Sort(current)
	for _, path := range current {
		if since := podFieldSince(path); !slices.Contains(released, path) && (since <= FormatReleased || since > FormatNewest) {
			t.Errorf("versions with stored format %[2]d do not support %[1]s: add its format to newPodFields", path, FormatReleased)
		}
	}
}

func TestFormatOfStatefulSet(t *testing.T) {
	maxUnavailable := intstr.FromInt32(2)
	s := &appsv1.StatefulSet{}
	if format, cause, err := Format(s); err != nil || format != FormatReleased+1 {
		t.Errorf("plain StatefulSet: Format = %d (%s), %v; want %d", format, cause, err, FormatReleased+1)
	}
	s.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{MaxUnavailable: &maxUnavailable}
	if format, cause, err := Format(s); err != nil || format != FormatReleased+2 || !strings.HasSuffix(cause, "maxUnavailable") {
		t.Errorf("with maxUnavailable: Format = %d (%s), %v; want %d for that field", format, cause, err, FormatReleased+2)
	}
}

// Builds with earlier stored formats would schedule a Pod that requests an unavailable feature, and
// run it without the feature.
func TestFormatOfUnavailableFeatures(t *testing.T) {
	gpu := corev1.Container{Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{"nvidia.com/gpu": resource.MustParse("1")}}}
	none := corev1.Container{Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{"nvidia.com/gpu": resource.MustParse("0"), "cpu": resource.MustParse("1")}}}
	disk := corev1.Volume{VolumeSource: corev1.VolumeSource{AWSElasticBlockStore: &corev1.AWSElasticBlockStoreVolumeSource{VolumeID: "vol-1"}}}
	for name, tt := range map[string]struct {
		spec corev1.PodSpec
		want uint32
	}{
		"device":                   {corev1.PodSpec{Containers: []corev1.Container{gpu}}, podspec.FormatUnavailable},
		"device in init container": {corev1.PodSpec{InitContainers: []corev1.Container{gpu}}, podspec.FormatUnavailable},
		"cloud disk":               {corev1.PodSpec{Volumes: []corev1.Volume{disk}}, podspec.FormatUnavailable},
		"zero devices":             {corev1.PodSpec{Containers: []corev1.Container{none}}, FormatReleased},
	} {
		t.Run(name, func(t *testing.T) {
			if format, cause, err := Format(&corev1.Pod{Spec: tt.spec}); err != nil || format != tt.want {
				t.Errorf("got format %d (%q), %v; want %d", format, cause, err, tt.want)
			}
		})
	}
}

func TestFormatOfPodAnnotations(t *testing.T) {
	for _, key := range []string{podspec.AnnotationUser + "main", podspec.AnnotationFileOwners} {
		d := &appsv1.Deployment{}
		d.Spec.Template.Annotations = map[string]string{key: "x"}
		if format, cause, err := Format(d); err != nil || format != podspec.FormatUser || !strings.HasSuffix(cause, key) {
			t.Errorf("with %s: Format = %d (%s), %v; want %d for that annotation", key, format, cause, err, podspec.FormatUser)
		}
	}
}
