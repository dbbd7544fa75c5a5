// Package object defines skein's API objects: the supported kinds and fields, their defaults,
// limits and conditions, and their encoding as rows. It is the only codec between rows and structs.
//
// The package makes no decisions and keeps no state; callers pass in times, identifiers and random
// numbers. Authorization belongs to the API, and acting on objects belongs to the leader and the
// nodes.
package object

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// ManagerApply is the name in managedFields that all users of "skein apply" share, so that their
// manifests never conflict with each other.
const ManagerApply = "skein"

// AnnotationAppliedBy names the user and the command that last applied a manifest.
const AnnotationAppliedBy = "skein.dev/applied-by"

// LastChanged returns who last modified an object, and when. It returns zero values if that is
// unknown.
func LastChanged(obj Object) (manager string, at time.Time) {
	for _, e := range obj.GetManagedFields() {
		if e.Time != nil && !e.Time.Time.Before(at) {
			manager = e.Manager
			at = e.Time.Time
		}
	}
	if user := obj.GetAnnotations()[AnnotationAppliedBy]; manager == ManagerApply && user != "" {
		manager = user
	}
	return manager, at
}

// AnyVersion is the expected version that makes an operation unconditional.
const AnyVersion = math.MaxUint64

// Decode returns the object in a row, which must be of T's kind. The object's resourceVersion is
// the row's version. The caller may modify the result.
func Decode[T any](row *state.Row) (*T, error) {
	out := new(T)
	if c, ok := any(out).(*Custom); ok {
		c.Definition = row.Key.Kind
	}
	obj, ok := any(out).(Object)
	if !ok {
		return nil, fmt.Errorf("cannot decode %s into %T: not an object type", row.Key, out)
	}
	kind := KindOf(obj)
	if kind == nil || kind.Name != row.Key.Kind {
		return nil, fmt.Errorf("cannot decode %s into %T", row.Key, out)
	}
	if err := decodeInto(kind, row, obj); err != nil {
		return nil, err
	}
	return out, nil
}

// DecodeAny returns the object in a row of any kind.
func DecodeAny(row *state.Row) (Object, error) {
	if IsCustom(row.Key.Kind) {
		obj := new(Custom)
		return obj, decodeInto(customTemplate, row, obj)
	}
	kind, ok := KindsByName[row.Key.Kind]
	if !ok {
		return nil, fmt.Errorf("%s has an unknown kind; upgrade this agent", row.Key)
	}
	obj := kind.New()
	return obj, decodeInto(kind, row, obj)
}

// PodSpec returns the Pod spec in the row of a Pod or a workload.
func PodSpec(row *state.Row) (*corev1.PodSpec, error) {
	obj, err := DecodeAny(row)
	if err != nil {
		return nil, err
	}
	if template, ok := PodTemplateOf(obj); ok {
		return template.Spec, nil
	}
	return nil, fmt.Errorf("%s has no Pod template", row.Key)
}

func unmarshal(row *state.Row, obj Object) error {
	if err := json.Unmarshal(row.Body, obj); err != nil {
		return fmt.Errorf("decode %s: %w", row.Key, err)
	}
	if c, ok := obj.(*Custom); ok {
		c.Definition = row.Key.Kind
		c.SchemaID = SchemaID(row)
	}
	obj.SetResourceVersion(strconv.FormatUint(row.Version, 10))
	return nil
}

// Encode returns an object in its Raft log form: key, index strings, and a body without
// resourceVersion. It does not modify obj, and it rejects Secrets with plaintext values.
func Encode(obj Object) (*logv1.Object, error) {
	if err := checkSealed(obj); err != nil {
		return nil, err
	}
	return EncodePlaintext(obj)
}

// EncodePlaintext is like Encode but accepts Secrets with plaintext values. Use it to compare or
// display objects, never to write to the Raft log.
func EncodePlaintext(obj Object) (*logv1.Object, error) {
	kind := KindOf(obj)
	if kind == nil {
		return nil, fmt.Errorf("%T is not a stored kind", obj)
	}
	key := KeyOf(obj)
	if key.Name == "" || kind.Namespaced != (key.Namespace != "") {
		return nil, fmt.Errorf("%s %q has no name or an invalid namespace", kind.Name, key.Namespace+"/"+key.Name)
	}
	if obj.GetUID() == "" {
		return nil, fmt.Errorf("%s has no uid", key)
	}
	if kind.TypeName == "" {
		return nil, fmt.Errorf("%s has no kind", key)
	}
	out := kind.Shallow(obj)
	out.SetResourceVersion("")
	out.GetObjectKind().SetGroupVersionKind(schema.FromAPIVersionAndKind(kind.APIVersion, kind.TypeName))
	body, err := json.Marshal(out)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", key, err)
	}
	return &logv1.Object{Key: key.Proto(), Uid: string(obj.GetUID()), Index: indexOf(obj), Body: body}, nil
}

// KeyOf returns the key of obj's row. The key's kind is empty if obj is not of a stored kind.
func KeyOf(obj Object) state.Key {
	key := state.Key{Name: obj.GetName()}
	if kind := KindOf(obj); kind != nil {
		key.Kind = kind.Name
		key.Namespace = obj.GetNamespace()
	}
	return key
}

// Version returns the version of the row that obj was decoded from, or 0.
func Version(obj Object) uint64 {
	v, err := strconv.ParseUint(obj.GetResourceVersion(), 10, 64)
	if err != nil {
		return 0
	}
	return v
}

// Put returns an operation that writes obj if its current version is expect. Zero requires that the
// object does not exist, and AnyVersion skips the check.
func Put(obj Object, expect uint64) (*logv1.Op, error) {
	body, err := Encode(obj)
	if err != nil {
		return nil, err
	}
	op := newOp(KeyOf(obj), expect)
	op.Change = &logv1.Op_Put{Put: body}
	return op, nil
}

// Delete returns the operation that removes the row at version expect, even if the object has
// finalizers. Use [Remove] instead.
func Delete(key state.Key, expect uint64) *logv1.Op {
	op := newOp(key, expect)
	op.Change = &logv1.Op_Delete{Delete: true}
	return op
}

// Check returns an operation that changes nothing but fails its transaction unless the object is at
// version expect. Zero requires that the object does not exist.
func Check(key state.Key, expect uint64) *logv1.Op {
	op := newOp(key, expect)
	op.Change = &logv1.Op_Check{Check: true}
	return op
}

func newOp(key state.Key, expect uint64) *logv1.Op {
	op := &logv1.Op{Key: key.Proto()}
	if expect != AnyVersion {
		op.Expect = &expect
	}
	return op
}

// DecodeMap decodes JSON into a map, preserving numbers exactly as written.
func DecodeMap(body []byte, into *map[string]any) error {
	d := json.NewDecoder(bytes.NewReader(body))
	d.UseNumber()
	return d.Decode(into)
}
