package crd

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	utiljson "k8s.io/apimachinery/pkg/util/json"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/conversion"
	"github.com/skein-dev/skein/consensus/state"
)

// Read returns the objects in rows as a client sees them: pruned, defaulted and converted to the
// given version. call is used only if the definition has a conversion webhook. The caller may modify
// the results.
func (r *Registry) Read(ctx context.Context, call conversion.Caller, d *Definition, version string, rows ...*state.Row) ([]*unstructured.Unstructured, error) {
	out := make([]*unstructured.Unstructured, len(rows))
	for i, row := range rows {
		var err error
		if out[i], err = r.ReadStored(d, row); err != nil {
			return nil, err
		}
	}
	return out, r.Convert(ctx, call, d, version, out...)
}

// ReadStored is like Read but leaves the object in the version in which it was stored, so it never
// calls a webhook.
func (r *Registry) ReadStored(d *Definition, row *state.Row) (*unstructured.Unstructured, error) {
	u := new(unstructured.Unstructured)
	if err := utiljson.Unmarshal(row.Body, &u.Object); err != nil {
		return nil, fmt.Errorf("decode %s: %w", row.Key, err)
	}
	u.SetResourceVersion(strconv.FormatUint(row.Version, 10))
	u.SetKind(d.Names.Kind)
	v := d.Version(versionOf(u))
	if v == nil || v.SchemaID == object.SchemaID(row) {
		return u, nil
	}
	s, err := r.Schema(d, v.Name)
	if err != nil {
		return nil, err
	}
	if err := s.normalize(u); err != nil {
		return nil, fmt.Errorf("decode %s: %w", row.Key, err)
	}
	return u, nil
}

// Convert converts pruned objects to a version in place, and prunes them by its schema.
func (r *Registry) Convert(ctx context.Context, call conversion.Caller, d *Definition, version string, objs ...*unstructured.Unstructured) error {
	to := d.Version(version)
	if to == nil {
		return fmt.Errorf("CustomResourceDefinition %s has no version %q", d.Name, version)
	}
	var changed []*unstructured.Unstructured
	for _, u := range objs {
		from := d.Version(versionOf(u))
		if from != to && (d.ConvertsByWebhook() || from == nil || from.SchemaID != to.SchemaID) {
			changed = append(changed, u)
		}
	}
	if err := conversion.Convert(ctx, call, d.Conversion, d.APIVersion(version), objs...); err != nil || len(changed) == 0 {
		return err
	}
	s, err := r.Schema(d, version)
	if err != nil {
		return err
	}
	for _, u := range changed {
		if _, err := s.prune(u, lenient); err != nil {
			return fmt.Errorf("convert %s %q to %s: %w", d.Name, u.GetName(), version, err)
		}
	}
	return nil
}

func versionOf(u *unstructured.Unstructured) string {
	_, version, _ := strings.Cut(u.GetAPIVersion(), "/")
	return version
}
