package crd

import (
	"context"
	"errors"

	structural "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/defaulting"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/skein-dev/skein/agent/object/inflight"
	"github.com/skein-dev/skein/agent/object/inputsize"
)

// Default sets unset fields to their default values. A default is repeated for each item of a list,
// so a small object can become huge. Default leaves such an object unchanged, and
// [Registry.Prepare] rejects it.
func (s *Schema) Default(u *unstructured.Unstructured) {
	if added := s.measureDefaults(u); !added.Exceeded() {
		defaulting.Default(u.Object, s.Structural)
	}
}

// defaultForWrite is like Default, but reserves the memory or returns an *inputsize.Error.
func (s *Schema) defaultForWrite(ctx context.Context, u *unstructured.Unstructured) error {
	added := s.measureDefaults(u)
	err := added.Check()
	if err == nil {
		err = inflight.From(ctx).Reserve(ctx, added.Memory())
	}
	if limit, ok := errors.AsType[*inputsize.Error](err); ok {
		return &inputsize.Error{Problem: limit.Problem + " with the defaults of its CustomResourceDefinition"}
	} else if err != nil {
		return err
	}
	defaulting.Default(u.Object, s.Structural)
	return nil
}

// DefaultsMemory returns the most memory that the defaults can add to a write of an object with the
// given number of mappings and nulls.
func (s *Schema) DefaultsMemory(mappings int) int {
	return min(s.defaults.once+mappings*s.defaults.each, inputsize.MaxMemory)
}

func (s *Schema) measureDefaults(u *unstructured.Unstructured) (added inputsize.Size) {
	if s.defaults != (defaultsBound{}) {
		addDefaults(&added, inputsize.Position{}, u.Object, s.Structural)
	}
	return added
}

// addDefaults counts the values that defaulting.Default would add to v. It stops at the limits.
func addDefaults(added *inputsize.Size, at inputsize.Position, v any, s *structural.Structural) {
	if s == nil || added.Exceeded() {
		return
	}
	child := func(at inputsize.Position, v any, present bool, s *structural.Structural) {
		if s != nil && s.Default.Object != nil && (!present || v == nil && !s.Nullable) {
			v = s.Default.Object
			added.Value(at, v)
		}
		addDefaults(added, at, v, s)
	}
	switch v := v.(type) {
	case map[string]any:
		for key, property := range s.Properties {
			if field, present := v[key]; present || property.Default.Object != nil {
				child(at.Field(key), field, present, &property)
			}
		}
		if s.AdditionalProperties != nil {
			for key, field := range v {
				child(at.Field(key), field, true, s.AdditionalProperties.Structural)
			}
		}
	case []any:
		for _, item := range v {
			child(at.Item(), item, true, s.Items)
		}
	}
}

// A defaultsBound is the most memory that the defaults of a schema add to an object: once in total,
// and each for every mapping or null inside a list or a map.
type defaultsBound struct{ once, each int }

// add includes the defaults of s and its descendants.
func (b *defaultsBound) add(at inputsize.Position, s *structural.Structural, repeated bool) {
	if s == nil {
		return
	}
	var added inputsize.Size
	if s.Default.Object != nil {
		added.Value(at, s.Default.Object)
		addDefaults(&added, at, s.Default.Object, s)
	}
	addDefaults(&added, at, map[string]any{}, s)
	if repeated {
		b.each = max(b.each, added.Memory())
	} else {
		b.once += added.Memory()
	}
	for key, property := range s.Properties {
		b.add(at.Field(key), &property, repeated)
	}
	b.add(at.Item(), s.Items, true)
	if s.AdditionalProperties != nil {
		b.add(at.Item(), s.AdditionalProperties.Structural, true)
	}
}

// checkGrowth rejects an object that is over the limits on input, which a series of patches could
// otherwise build. Such an object that an earlier release stored can still be changed.
func checkGrowth(u, old *unstructured.Unstructured) error {
	measure := func(u *unstructured.Unstructured) (size inputsize.Size) {
		for key, value := range u.Object {
			if key != "metadata" {
				size.Value(inputsize.Position{}.Field(key), value)
			}
		}
		return size
	}
	size := measure(u)
	if !size.Exceeded() {
		return nil
	}
	if old != nil {
		if before := measure(old); before.Exceeded() {
			return nil // the limit on stored rows still applies
		}
	}
	return size.Check()
}
