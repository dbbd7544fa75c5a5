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

// toldByConnect are the kinds of which package connect tells how far they are, with what it knows beside.
var toldByConnect = []string{KindDeployment}

// workloadParts are those that only a kind with a PodTemplate has.
const workloadParts = "Selector " + kind.WithoutRuns

// incomplete says which parts of a kind were forgotten, or are given though it says that it
// has none.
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
			if f.Name == "Progress" { // it goes with Awaits
				if k.Awaits == kind.Yes && v.Field(i).IsNil() && !slices.Contains(toldByConnect, k.Name) {
					out = append(out, f.Name)
				}
				continue
			}
			if f.Name == "NewIn" || f.Name == "Inherit" || f.Name == "Preview" || f.Name == "DeepCopy" { // they are optional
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
		if _, there := v.Type().FieldByName(name); !there {
			out = append(out, name)
		}
	}
	if k.Writer == "" {
		out = append(out, "Writer")
	}
	return out
}

func TestEveryKindHasEachPartOrSaysThatItHasNone(t *testing.T) {
	for _, k := range kinds {
		if missing := incomplete(k); len(missing) > 0 {
			t.Errorf("%s: give %s, or name them in Without", k.Name, strings.Join(missing, ", "))
		}
		if (k.PodTemplate != nil) != slices.Contains(workloads, k) {
			t.Errorf("%s: the kinds with a PodTemplate are listed in workloads, and no others", k.Name)
		}
		if k.Pods.Adopted == Yes && k.Selector == nil {
			t.Errorf("%s adopts Pods, and has no Selector", k.Name)
		}
		if k.Since > FormatNewest {
			t.Errorf("%s came with format %d, and this build writes %d", k.Name, k.Since, FormatNewest)
		}
	}
	bare := kind.New(Kind{Name: "Job", Without: "Default"}, kind.Parts[Revision]{})
	if missing := incomplete(kind.New(Kind{Awaits: Yes}, kind.Parts[Revision]{})); !slices.Contains(missing, "Progress") {
		t.Errorf("a kind that is awaited and does not say how far it is passes: %s", missing)
	}
	workload := incomplete(kind.New(Kind{}, kind.Parts[Revision]{PodTemplate: func(*Revision) kind.PodTemplate { return kind.PodTemplate{} }}))
	for _, part := range strings.Fields(workloadParts + " Pods.Serve Pods.RollOut Pods.Adopted Pods.NamedOnce") {
		if !slices.Contains(workload, part) {
			t.Errorf("a kind with a PodTemplate and without %s passes: %s", part, workload)
		}
	}
	missing := incomplete(bare)
	for _, part := range []string{"Since", "Restore", "Deletion", "Writer", "Awaits", "Fields", "Columns", "Validate", "PodTemplate", "Spec"} {
		if !slices.Contains(missing, part) {
			t.Errorf("a kind without %s passes: %s", part, missing)
		}
	}
}

// The kinds of format 4. Builds that read no newer format do not know any other.
var releasedKinds = strings.Fields(`Pod Deployment Revision Service EndpointSlice NetworkPolicy PodDisruptionBudget ConfigMap Secret
	Node Namespace Event Image Selection Token Keyring Authority`)

func TestEveryNewKindNamesItsFormat(t *testing.T) {
	for _, k := range kinds {
		if released := slices.Contains(releasedKinds, k.Name); released != (k.Since == FormatReleased) {
			t.Errorf("%s says that it came with format %d: a kind that builds of format %d do not know names a newer one", k.Name, k.Since, FormatReleased)
		}
	}
}

// accepted lists the fields of a Pod's spec that a person may give.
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

// The file lists what builds of format 4 read of a Pod. A field that is accepted since has
// to say which format brought it.
func TestEveryFieldOfAPodNamesItsFormat(t *testing.T) {
	text, err := os.ReadFile("testdata/format4.txt")
	if err != nil {
		t.Fatal(err)
	}
	released := strings.Fields(string(text))
	now := accepted(schema.NewField(podspec.Fields), "")
	slices.Sort(now)
	for _, path := range now {
		if since := podFieldSince(path); !slices.Contains(released, path) && (since <= FormatReleased || since > FormatNewest) {
			t.Errorf("%s is not read by builds of format %d: name the format that brought it in newPodFields", path, FormatReleased)
		}
	}
}

func TestAStatefulSetWaitsForNodesThatKnowWhatItAsksFor(t *testing.T) {
	most := intstr.FromInt32(2)
	s := &appsv1.StatefulSet{}
	if format, because, err := Format(s); err != nil || format != FormatReleased+1 {
		t.Errorf("a plain one needs format %d because of %s, %v", format, because, err)
	}
	s.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{MaxUnavailable: &most}
	if format, because, err := Format(s); err != nil || format != FormatReleased+2 || !strings.HasSuffix(because, "maxUnavailable") {
		t.Errorf("one with maxUnavailable needs format %d because of %s, %v", format, because, err)
	}
}

// Builds of earlier formats would place such Pods, and run them without.
func TestAPodThatAsksForWhatNoNodeHasNamesItsFormat(t *testing.T) {
	gpu := corev1.Container{Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{"nvidia.com/gpu": resource.MustParse("1")}}}
	none := corev1.Container{Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{"nvidia.com/gpu": resource.MustParse("0"), "cpu": resource.MustParse("1")}}}
	disk := corev1.Volume{VolumeSource: corev1.VolumeSource{AWSElasticBlockStore: &corev1.AWSElasticBlockStoreVolumeSource{VolumeID: "vol-1"}}}
	for name, tt := range map[string]struct {
		spec corev1.PodSpec
		want uint32
	}{
		"a device":                    {corev1.PodSpec{Containers: []corev1.Container{gpu}}, podspec.FormatAbsent},
		"a device, at first":          {corev1.PodSpec{InitContainers: []corev1.Container{gpu}}, podspec.FormatAbsent},
		"a disk of a cloud":           {corev1.PodSpec{Volumes: []corev1.Volume{disk}}, podspec.FormatAbsent},
		"none of a device, and a cpu": {corev1.PodSpec{Containers: []corev1.Container{none}}, FormatReleased},
	} {
		t.Run(name, func(t *testing.T) {
			if format, because, err := Format(&corev1.Pod{Spec: tt.spec}); err != nil || format != tt.want {
				t.Errorf("it needs format %d because of %q, %v; want %d", format, because, err, tt.want)
			}
		})
	}
}

func TestAnnotationsOfPodsNameTheirFormat(t *testing.T) {
	for _, key := range []string{podspec.AnnotationUser + "main", podspec.AnnotationFileOwners} {
		d := &appsv1.Deployment{}
		d.Spec.Template.Annotations = map[string]string{key: "x"}
		if format, because, err := Format(d); err != nil || format != podspec.FormatUser || !strings.HasSuffix(because, key) {
			t.Errorf("%s needs format %d because of %s, %v", key, format, because, err)
		}
	}
}
