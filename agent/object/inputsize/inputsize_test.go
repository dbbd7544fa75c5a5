package inputsize_test

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/inputsize"
)

func unlimited(int) error { return nil }

// The scanner must see at least the structure that a decoder builds, or input could hide from it.
func FuzzJSON(f *testing.F) {
	for _, seed := range []string{`{"a":[1,{"b":null},[]],"c\"[":"}\\"}`, `[[],[[{}]],"\\\"",-1e3,true]`, `{"":{"":[]}}`, `]}"`, `{"a`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		got := inputsize.JSON(data)
		var v any
		if json.Unmarshal(data, &v) != nil || got.Exceeded() {
			return
		}
		var want inputsize.Size
		want.Value(inputsize.Position{}, v)
		if got.Values < want.Values || got.Mappings < want.Mappings || got.Depth < want.Depth {
			t.Errorf("JSON(%s) = %+v, want at least %+v", data, got, want)
		}
	})
}

func TestFormatsAgree(t *testing.T) {
	t.Parallel()
	want := inputsize.JSON([]byte(`{"a": {"b": ["x", null]}, "c": {"b": ["x", null]}}`))
	if want.Values != 9 || want.Mappings != 5 || want.Depth != 4 || want.Bytes != 6 {
		t.Errorf("JSON() = %+v, want 9 values, 5 mappings, depth 4 and 6 bytes", want)
	}
	if got, err := inputsize.YAML([]byte("a: &a\n  b: [x, ~]\nc: *a\n"), unlimited); err != nil || got != want {
		t.Errorf("YAML() = %+v, %v; want %+v", got, err, want)
	}
}

func TestYAMLLimits(t *testing.T) {
	t.Parallel()
	laughs := "a: &a [x,x,x,x,x,x,x,x,x,x]\n"
	for c := 'b'; c < 'z'; c++ {
		laughs += string(c) + ": &" + string(c) + " [" + strings.Repeat("*"+string(c-1)+",", 10) + "]\n"
	}
	long := "a: &a " + strings.Repeat("x", 100_000) + "\n"
	for name, text := range map[string]string{
		"nested aliases":         laughs,
		"an alias of itself":     "&a [*a]",
		"merge keys":             long + "b: &b {c: *a}\nd: [" + strings.Repeat("{<<: *b},", 40) + "]",
		"aliases as keys":        long + "d: [" + strings.Repeat("{*a : 1},", 40) + "]",
		"aliases in a key":       long + "? [" + strings.Repeat("*a ,", 40) + "]\n: 1",
		"deep":                   "a: " + strings.Repeat("[", 200) + strings.Repeat("]", 200),
		"many values":            "a: [" + strings.Repeat("1,", 300_000) + "]",
		"non-ASCII line breaks":  strings.Repeat("-\u0085", 300_000),
		"an encoding of 16 bits": "\xff\xfe" + strings.Repeat("-\x00\x85\x00", 300_000),
	} {
		size, err := inputsize.YAML([]byte(text), unlimited)
		if err == nil {
			err = size.Check()
		}
		if !errors.As(err, new(*inputsize.Error)) {
			t.Errorf("%s: got %+v, %v; want an error about a limit", name, size, err)
		}
	}
}

func TestProtobufCountsOnlyStructure(t *testing.T) {
	t.Parallel()
	measure := func(obj interface{ Marshal() ([]byte, error) }) inputsize.Size {
		data, err := obj.Marshal()
		if err != nil {
			t.Fatal(err)
		}
		size, err := inputsize.Protobuf(data, reflect.TypeOf(obj).Elem())
		if err != nil {
			t.Fatal(err)
		}
		return size
	}
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: make([]corev1.Container, 1000)}}
	if got := measure(pod); got.Values < 1000 || got.Values > 1020 {
		t.Errorf("a Pod with 1,000 empty containers has %d values", got.Values)
	}
	encoded, _ := pod.Marshal()
	if got := measure(&corev1.Secret{Data: map[string][]byte{"pod": encoded}}); got.Values > 10 || got.Bytes < len(encoded) {
		t.Errorf("a Secret that holds the encoded Pod has %d values and %d bytes", got.Values, got.Bytes)
	}
	deep := metav1.NewFieldsV1(strings.Repeat(`{"f:a":`, 200) + "{}" + strings.Repeat("}", 200))
	if got := measure(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{ManagedFields: []metav1.ManagedFieldsEntry{{FieldsV1: deep}}}}); got.Check() == nil {
		t.Errorf("deep managed fields have the size %+v, want one over the limit", got)
	}
}
