package object

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	utiljson "k8s.io/apimachinery/pkg/util/json"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
)

// indexSchema is the prefix of the index string that holds Custom.SchemaID.
const indexSchema = "schema="

// A Custom is an object of a kind that a CustomResourceDefinition defines.
type Custom struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`

	// Definition is the name of the CustomResourceDefinition, which is also the kind of the row.
	Definition string `json:"-"`
	// SchemaID identifies the schema by which the object was pruned and defaulted. While that schema
	// is current, the object can be read without compiling it. It may be empty.
	SchemaID string `json:"-"`
	// Content holds the other top-level fields. Numbers are int64 or float64.
	Content map[string]any `json:"-"`
}

// IsCustom reports whether a row kind is the name of a CustomResourceDefinition.
func IsCustom(rowKind string) bool { return strings.Contains(rowKind, ".") }

// CustomFrom returns u as an object of the named definition. The result shares the values of u's
// fields other than metadata.
func CustomFrom(definition string, u *unstructured.Unstructured) (*Custom, error) {
	c := &Custom{Definition: definition}
	return c, c.set(maps.Clone(u.Object))
}

// set takes ownership of fields.
func (c *Custom) set(fields map[string]any) error {
	c.APIVersion, _ = fields["apiVersion"].(string)
	c.Kind, _ = fields["kind"].(string)
	c.ObjectMeta = metav1.ObjectMeta{}
	switch meta := fields["metadata"].(type) {
	case nil:
	case map[string]any:
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(meta, &c.ObjectMeta); err != nil {
			return fmt.Errorf("metadata: %w", err)
		}
	default:
		return errors.New("metadata: must be an object")
	}
	delete(fields, "apiVersion")
	delete(fields, "kind")
	delete(fields, "metadata")
	c.Content = fields
	return nil
}

// fields returns the top-level fields of c, with the given form of its metadata.
func (c *Custom) fields(metadata any) map[string]any {
	out := make(map[string]any, len(c.Content)+3)
	maps.Copy(out, c.Content)
	out["apiVersion"] = c.APIVersion
	out["kind"] = c.Kind
	out["metadata"] = metadata
	return out
}

// Unstructured returns c as an unstructured object, which shares the values in c.Content.
func (c *Custom) Unstructured() *unstructured.Unstructured {
	// The conversion fails only for managedFields that are not JSON, which no decoder produces.
	meta, _ := runtime.DefaultUnstructuredConverter.ToUnstructured(&c.ObjectMeta)
	return &unstructured.Unstructured{Object: c.fields(meta)}
}

// MarshalJSON implements json.Marshaler.
func (c *Custom) MarshalJSON() ([]byte, error) { return json.Marshal(c.fields(&c.ObjectMeta)) }

// UnmarshalJSON implements json.Unmarshaler. It does not change Definition or SchemaID.
func (c *Custom) UnmarshalJSON(data []byte) error {
	var fields map[string]any
	if err := utiljson.Unmarshal(data, &fields); err != nil {
		return err
	}
	return c.set(fields)
}

// DeepCopyInto copies c into out.
func (c *Custom) DeepCopyInto(out *Custom) {
	*out = *c
	c.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	out.Content = runtime.DeepCopyJSON(c.Content)
}

// DeepCopy returns a copy of c that shares only strings.
func (c *Custom) DeepCopy() *Custom {
	out := new(Custom)
	c.DeepCopyInto(out)
	return out
}

// DeepCopyObject implements runtime.Object.
func (c *Custom) DeepCopyObject() runtime.Object { return c.DeepCopy() }

// DecodeCustom decodes the row of a custom object into a typed struct, and sets its
// resourceVersion. It neither converts the object nor applies defaults.
func DecodeCustom(row *state.Row, into metav1.Object) error {
	if err := utiljson.Unmarshal(row.Body, into); err != nil {
		return fmt.Errorf("decode %s: %w", row.Key, err)
	}
	into.SetResourceVersion(strconv.FormatUint(row.Version, 10))
	return nil
}

// SchemaID returns the Custom.SchemaID of the object in a row, without decoding it.
func SchemaID(row *state.Row) string {
	for _, s := range row.Index {
		if id, ok := strings.CutPrefix(s, indexSchema); ok {
			return id
		}
	}
	return ""
}

// customTemplate holds the parts that the descriptors of all custom kinds share.
var customTemplate = kind.New(kind.Kind{
	Manifest: true,
	Restore:  kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing,
}, kind.Parts[Custom]{
	Columns: []kind.ColumnOf[Custom]{
		kind.NameColumn[Custom](),
		kind.AgeColumn[Custom](),
	},
	Spec: func(c *Custom) any {
		spec := maps.Clone(c.Content)
		delete(spec, "status")
		return spec
	},
})

// CustomKind returns the descriptor of the objects of the named definition. As in kubectl's output,
// Singular includes the group: "cluster.postgresql.cnpg.io". If typeMeta is empty, Singular is the
// definition's name and APIVersion has no version. The caller must set Namespaced.
func CustomKind(definition string, typeMeta metav1.TypeMeta) *Kind {
	k := *customTemplate
	plural, group, _ := strings.Cut(definition, ".")
	k.Name = definition
	k.Plural = plural
	k.Singular = definition
	k.APIVersion = group + "/"
	if typeMeta.Kind != "" {
		k.TypeName = typeMeta.Kind
		k.Singular = strings.ToLower(typeMeta.Kind) + "." + group
		k.APIVersion = typeMeta.APIVersion
	}
	k.New = func() Object { return &Custom{TypeMeta: typeMeta, Definition: definition} }
	return &k
}
