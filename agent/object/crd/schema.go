package crd

import (
	"context"
	"fmt"
	"sync"

	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	structural "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel"
	celmodel "k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel/model"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/defaulting"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/listtype"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/objectmeta"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/pruning"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/validation"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apimachinery/pkg/util/validation/field"
	celconfig "k8s.io/apiserver/pkg/apis/cel"
	"k8s.io/apiserver/pkg/cel/common"

	"github.com/skein-dev/skein/agent/object/crd/model"
	"github.com/skein-dev/skein/agent/object/inputsize"
)

// A Schema is the compiled schema of one version of a custom kind. It is safe for concurrent use.
type Schema struct {
	// Structural has no descriptions. It must not be modified.
	Structural *structural.Structural

	defaults   defaultsBound
	validators func() (*validators, error) // compiled by the first write
	converter  func() (managedfields.TypeConverter, error)
}

type validators struct {
	object validation.SchemaValidator
	status validation.SchemaValidator // nil if the schema has no status
	rules  *cel.Validator             // nil if the schema has no rules
}

func compile(d *Definition, version string) (*Schema, error) {
	external, err := d.OpenAPI(version)
	if err != nil {
		return nil, err
	}
	props := new(apiextensions.JSONSchemaProps)
	if err := apiextensionsv1.Convert_v1_JSONSchemaProps_To_apiextensions_JSONSchemaProps(external, props, nil); err != nil {
		return nil, fmt.Errorf("convert schema %s of %s: %w", version, d.Name, err)
	}
	s, err := structural.NewStructural(props)
	if err == nil {
		s = s.DeepCopy() // PruneDefaults modifies values that props shares
		err = defaulting.PruneDefaults(s)
	}
	if err != nil {
		return nil, fmt.Errorf("compile schema %s of %s: %w", version, d.Name, err)
	}
	(&structural.Visitor{Structural: func(s *structural.Structural) bool {
		s.Description = ""
		return true
	}}).Visit(s)
	kind := d.GroupKind().WithVersion(version)
	var defaults defaultsBound
	defaults.add(inputsize.Position{}, s, false)
	return &Schema{
		Structural: s, defaults: defaults,
		validators: sync.OnceValues(func() (*validators, error) { return newValidators(props, s) }),
		converter:  sync.OnceValues(func() (managedfields.TypeConverter, error) { return model.TypeConverter(kind, s) }),
	}, nil
}

func newValidators(props *apiextensions.JSONSchemaProps, s *structural.Structural) (v *validators, err error) {
	v = &validators{rules: cel.NewValidator(s, true, celconfig.PerCallLimit)}
	if v.object, _, err = validation.NewSchemaValidator(props); err != nil {
		return nil, err
	}
	if status, ok := props.Properties["status"]; ok {
		v.status, _, err = validation.NewSchemaValidator(&status)
	}
	return v, err
}

// TypeConverter returns the converter with which server-side apply tracks the fields of this version.
func (s *Schema) TypeConverter() (managedfields.TypeConverter, error) { return s.converter() }

// Prune removes the fields that the schema does not declare and returns their paths. It also removes
// null values that the schema does not allow. It fails if any metadata is malformed.
func (s *Schema) Prune(u *unstructured.Unstructured) (unknown []string, err error) {
	return s.prune(u, objectmeta.CoerceOptions{ReturnUnknownFieldPaths: true})
}

func (s *Schema) prune(u *unstructured.Unstructured, opt objectmeta.CoerceOptions) ([]string, error) {
	meta, hasMeta, unknown, err := objectmeta.GetObjectMetaWithOptions(u.Object, objectmeta.ObjectMetaOptions{
		DropMalformedFields: opt.DropInvalidFields, ReturnUnknownFieldPaths: opt.ReturnUnknownFieldPaths,
	})
	if err != nil {
		return nil, err
	}
	track := structural.UnknownFieldPathOptions{TrackUnknownFieldPaths: opt.ReturnUnknownFieldPaths}
	unknown = append(unknown, pruning.PruneWithOptions(u.Object, s.Structural, true, track)...)
	defaulting.PruneNonNullableNullsWithoutDefaults(u.Object, s.Structural)
	invalid, embedded := objectmeta.CoerceWithOptions(nil, u.Object, s.Structural, false, opt)
	if invalid != nil {
		return nil, invalid
	}
	if hasMeta {
		err = objectmeta.SetObjectMeta(u.Object, meta)
	}
	return append(unknown, embedded...), err
}

// lenient drops malformed metadata, so that a stricter schema cannot make a stored object unreadable.
var lenient = objectmeta.CoerceOptions{DropInvalidFields: true}

// normalize prunes and defaults a stored object.
func (s *Schema) normalize(u *unstructured.Unstructured) error {
	if _, err := s.prune(u, lenient); err != nil {
		return err
	}
	s.Default(u)
	return nil
}

// normalizeForWrite is like normalize for an object that a webhook or a conversion has changed.
func (s *Schema) normalizeForWrite(ctx context.Context, u *unstructured.Unstructured) error {
	if _, err := s.prune(u, lenient); err != nil {
		return err
	}
	return s.defaultForWrite(ctx, u)
}

// Validate checks an object against the schema, its list types and its CEL rules. old is nil for a
// new object. Otherwise, invalid values are accepted if they are unchanged.
func (s *Schema) Validate(ctx context.Context, u, old *unstructured.Unstructured) field.ErrorList {
	return s.validate(ctx, u, old, "", nil)
}

// validate is like Validate for a write to a subresource. It appends to errs, which holds the
// problems that the caller has found.
func (s *Schema) validate(ctx context.Context, u, old *unstructured.Unstructured, subresource string, errs field.ErrorList) field.ErrorList {
	v, err := s.validators()
	if err != nil {
		return append(errs, field.InternalError(nil, err))
	}
	var previous any
	var options []cel.Option
	if old == nil {
		errs = append(errs, validation.ValidateCustomResource(nil, u.Object, v.object)...)
	} else {
		both := common.NewCorrelatedObject(u.Object, old.Object, &celmodel.Structural{Structural: s.Structural})
		previous = old.Object
		options = []cel.Option{cel.WithRatcheting(both)}
		if subresource != SubresourceStatus {
			errs = append(errs, validation.ValidateCustomResourceUpdate(nil, u.Object, old.Object, v.object, validation.WithRatcheting(both))...)
		} else if status, ok := u.Object["status"]; ok {
			errs = append(errs, validation.ValidateCustomResourceUpdate(field.NewPath("status"), status, old.Object["status"], v.status, validation.WithRatcheting(both.Key("status")))...)
		}
	}
	if subresource != SubresourceStatus {
		errs = append(errs, objectmeta.Validate(ctx, nil, u.Object, s.Structural, false)...)
	}
	duplicates := listtype.ValidateListSetsAndMaps(nil, s.Structural, u.Object)
	if len(duplicates) > 0 && (old == nil || len(listtype.ValidateListSetsAndMaps(nil, s.Structural, old.Object)) == 0) {
		errs = append(errs, duplicates...)
	}
	if v.rules == nil {
		return errs
	}
	for _, e := range errs {
		switch e.Type {
		case field.ErrorTypeNotSupported, field.ErrorTypeRequired, field.ErrorTypeTooLong, field.ErrorTypeTooMany, field.ErrorTypeTypeInvalid:
			// The rules' types and cost estimates assume that these constraints hold. Clients compare
			// the message with Kubernetes'.
			return append(errs, field.Invalid(nil, nil, "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation"))
		default:
		}
	}
	broken, _ := v.rules.Validate(ctx, nil, s.Structural, u.Object, previous, celconfig.RuntimeCELCostBudget, options...)
	return append(errs, broken...)
}
