// Package crd implements CustomResourceDefinitions: the registry of custom kinds, their schemas, and
// the rules for writing definitions and custom objects. Both APIs and the leader use it.
//
// A decoded schema takes many times the memory of its JSON. The package therefore keeps only a
// summary of each definition, compiles a schema when a request needs it, and drops it when it is
// idle. Reading an object that was written under the current schema does not need the schema.
package crd

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/version"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/consensus/state"
)

// A Definition summarizes a CustomResourceDefinition. It is immutable.
type Definition struct {
	Name       string // such as "clusters.postgresql.cnpg.io"; also the kind of its objects' rows
	Group      string
	Names      apiextensionsv1.CustomResourceDefinitionNames // the accepted names
	Namespaced bool
	Versions   []Version // sorted by priority, so the first served one is preferred
	Conversion *apiextensionsv1.CustomResourceConversion

	UID         types.UID
	Generation  int64
	Created     time.Time
	RowVersion  uint64 // 0 if the definition is not stored
	Builtin     bool
	Established bool // the kind is served
	Terminating bool // the objects are being deleted, and no new ones may be created
	Conflicting bool // some of the requested names are not accepted

	requested apiextensionsv1.CustomResourceDefinitionNames
	body      []byte // shared with the row; nil for a built-in definition
}

// A Version is one version of a custom kind. Its Schema field is nil; see [Registry.Schema] and
// [Definition.OpenAPI].
type Version struct {
	apiextensionsv1.CustomResourceDefinitionVersion
	// SchemaID changes when the schema changes. Versions with the same schema have the same ID.
	SchemaID string
}

// HasStatus reports whether the version has the status subresource.
func (v *Version) HasStatus() bool { return v.Subresources != nil && v.Subresources.Status != nil }

// Scale returns the version's scale subresource, or nil.
func (v *Version) Scale() *apiextensionsv1.CustomResourceSubresourceScale {
	if v.Subresources == nil {
		return nil
	}
	return v.Subresources.Scale
}

// A digest is the hash of a JSON value. It takes the place of a schema during decoding.
type digest string

func (d *digest) UnmarshalJSON(data []byte) error {
	sum := sha256.Sum256(data)
	*d = digest(hex.EncodeToString(sum[:16]))
	return nil
}

// summarize decodes everything but the schemas of a definition.
func summarize(body []byte) (*Definition, error) {
	var in struct {
		Metadata struct {
			Name              string       `json:"name"`
			UID               types.UID    `json:"uid"`
			Generation        int64        `json:"generation"`
			CreationTimestamp metav1.Time  `json:"creationTimestamp"`
			DeletionTimestamp *metav1.Time `json:"deletionTimestamp"`
		} `json:"metadata"`
		Spec struct {
			apiextensionsv1.CustomResourceDefinitionSpec
			Versions []struct {
				apiextensionsv1.CustomResourceDefinitionVersion
				Schema digest `json:"schema"`
			} `json:"versions"`
		} `json:"spec"`
		Status apiextensionsv1.CustomResourceDefinitionStatus `json:"status"`
	}
	if err := json.Unmarshal(body, &in); err != nil {
		return nil, fmt.Errorf("decode CustomResourceDefinition: %w", err)
	}
	meta := &in.Metadata
	spec := &in.Spec
	d := &Definition{
		Name: meta.Name, Group: spec.Group, Names: in.Status.AcceptedNames, Namespaced: spec.Scope == apiextensionsv1.NamespaceScoped,
		Conversion: spec.Conversion, UID: meta.UID, Generation: meta.Generation, Created: meta.CreationTimestamp.Time,
		Terminating: meta.DeletionTimestamp != nil, requested: spec.Names, body: body,
	}
	for _, c := range in.Status.Conditions {
		d.Established = d.Established || c.Type == apiextensionsv1.Established && c.Status == apiextensionsv1.ConditionTrue
		d.Conflicting = d.Conflicting || c.Type == apiextensionsv1.NamesAccepted && c.Status == apiextensionsv1.ConditionFalse
	}
	for _, v := range spec.Versions {
		d.Versions = append(d.Versions, Version{v.CustomResourceDefinitionVersion, string(v.Schema)})
	}
	slices.SortStableFunc(d.Versions, func(a, b Version) int { return version.CompareKubeAwareVersionStrings(b.Name, a.Name) })
	return d, nil
}

func fromRow(row *state.Row) (*Definition, error) {
	d, err := summarize(row.Body)
	if err == nil {
		d.RowVersion = row.Version
	}
	return d, err
}

// Pending returns the Definition that a valid, defaulted CustomResourceDefinition will have once it
// is stored. A dry run uses it to check objects together with their definition.
func Pending(c *apiextensionsv1.CustomResourceDefinition) (*Definition, error) {
	body, err := json.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("encode CustomResourceDefinition: %w", err)
	}
	d, err := summarize(body)
	if err == nil {
		d.Names = d.requested
		d.Established = true
	}
	return d, err
}

// Version returns the named version, served or not, or nil.
func (d *Definition) Version(name string) *Version {
	return d.find(func(v *Version) bool { return v.Name == name })
}

// Storage returns the version in which objects are stored. Every valid definition has one.
func (d *Definition) Storage() *Version { return d.find(func(v *Version) bool { return v.Storage }) }

// Preferred returns the served version with the highest priority, or nil if none is served.
func (d *Definition) Preferred() *Version { return d.find(func(v *Version) bool { return v.Served }) }

func (d *Definition) find(match func(*Version) bool) *Version {
	for i := range d.Versions {
		if match(&d.Versions[i]) {
			return &d.Versions[i]
		}
	}
	return nil
}

// ConvertsByWebhook reports whether converting between versions calls a webhook.
func (d *Definition) ConvertsByWebhook() bool {
	return d.Conversion != nil && d.Conversion.Strategy == apiextensionsv1.WebhookConverter
}

// GroupKind returns the group and kind of the definition's objects.
func (d *Definition) GroupKind() schema.GroupKind {
	return schema.GroupKind{Group: d.Group, Kind: d.Names.Kind}
}

// APIVersion returns the apiVersion of the named version.
func (d *Definition) APIVersion(name string) string { return d.Group + "/" + name }

// Kind returns the descriptor of the definition's objects, in the preferred version.
func (d *Definition) Kind() object.Kind {
	v := d.Preferred()
	if v == nil {
		v = d.Storage()
	}
	k := object.CustomKind(d.Name, metav1.TypeMeta{APIVersion: d.APIVersion(v.Name), Kind: d.Names.Kind})
	k.Namespaced = d.Namespaced
	if len(d.Names.ShortNames) > 0 {
		k.Short = d.Names.ShortNames[0]
	}
	for _, f := range v.SelectableFields {
		k.Selectable = append(k.Selectable, strings.TrimPrefix(f.JSONPath, "."))
	}
	return *k
}

// RawOpenAPI returns the OpenAPI schema of a version as JSON. The result is not cached.
func (d *Definition) RawOpenAPI(name string) (json.RawMessage, error) {
	body := d.body
	if d.Builtin {
		var err error
		if body, err = builtin.Load(d.Name); err != nil {
			return nil, err
		}
	}
	var in struct {
		Spec struct {
			Versions []struct {
				Name   string `json:"name"`
				Schema struct {
					OpenAPIV3Schema json.RawMessage `json:"openAPIV3Schema"`
				} `json:"schema"`
			} `json:"versions"`
		} `json:"spec"`
	}
	if err := json.Unmarshal(body, &in); err != nil {
		return nil, fmt.Errorf("decode CustomResourceDefinition %s: %w", d.Name, err)
	}
	for _, v := range in.Spec.Versions {
		if v.Name == name && v.Schema.OpenAPIV3Schema != nil {
			return v.Schema.OpenAPIV3Schema, nil
		}
	}
	return nil, fmt.Errorf("CustomResourceDefinition %s has no schema for version %q", d.Name, name)
}

// OpenAPI is like RawOpenAPI but decodes the schema. The caller should not retain the result.
func (d *Definition) OpenAPI(name string) (*apiextensionsv1.JSONSchemaProps, error) {
	raw, err := d.RawOpenAPI(name)
	if err != nil {
		return nil, err
	}
	props := new(apiextensionsv1.JSONSchemaProps)
	if err := json.Unmarshal(raw, props); err != nil {
		return nil, fmt.Errorf("decode schema %s of %s: %w", name, d.Name, err)
	}
	return props, nil
}
