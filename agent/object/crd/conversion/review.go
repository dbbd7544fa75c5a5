package conversion

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// convertBatch converts the first objects of objs with one call, and returns their number.
func convertBatch(ctx context.Context, call Caller, hook *apiextensionsv1.WebhookConversion, apiVersion string, objs []*unstructured.Unstructured) (int, error) {
	// Both versions of a review have the same fields.
	i := slices.IndexFunc(hook.ConversionReviewVersions, func(v string) bool { return v == "v1" || v == "v1beta1" })
	if i < 0 {
		return 0, errors.New("conversionReviewVersions has neither v1 nor v1beta1")
	}
	request := &apiextensionsv1.ConversionReview{
		TypeMeta: metav1.TypeMeta{APIVersion: apiextensionsv1.GroupName + "/" + hook.ConversionReviewVersions[i], Kind: "ConversionReview"},
		Request:  &apiextensionsv1.ConversionRequest{UID: uuid.NewUUID(), DesiredAPIVersion: apiVersion},
	}
	size := 0
	for _, obj := range objs[:min(len(objs), batchObjects)] {
		raw, err := json.Marshal(obj.Object)
		if err != nil {
			return 0, err
		}
		request.Request.Objects = append(request.Request.Objects, runtime.RawExtension{Raw: raw})
		size += len(raw)
		if size > batchBytes {
			break
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var response apiextensionsv1.ConversionReview
	if err := call(ctx, clientConfig(hook.ClientConfig), request, &response); err != nil {
		return 0, err
	}
	if err := checkResponse(request, &response); err != nil {
		return 0, err
	}
	for i, converted := range response.Response.ConvertedObjects {
		if err := replace(objs[i], converted.Raw, apiVersion); err != nil {
			return 0, fmt.Errorf("invalid result for %q: %w", objs[i].GetName(), err)
		}
	}
	return len(request.Request.Objects), nil
}

func clientConfig(c *apiextensionsv1.WebhookClientConfig) admissionregistrationv1.WebhookClientConfig {
	return admissionregistrationv1.WebhookClientConfig{URL: c.URL, CABundle: c.CABundle, Service: (*admissionregistrationv1.ServiceReference)(c.Service)}
}

func checkResponse(request, review *apiextensionsv1.ConversionReview) error {
	// Webhooks that were written for v1beta1 may omit the type and the UID.
	strict := request.APIVersion == apiextensionsv1.SchemeGroupVersion.String()
	switch r := review.Response; {
	case strict && review.TypeMeta != request.TypeMeta:
		return fmt.Errorf("the answer is not a ConversionReview of %s", request.APIVersion)
	case r == nil:
		return errors.New("the answer has no response")
	case strict && r.UID != request.Request.UID:
		return errors.New("the answer has the UID of another request")
	case r.Result.Status != metav1.StatusSuccess:
		return errors.New(cmp.Or(r.Result.Message, "the result is not Success"))
	case len(r.ConvertedObjects) != len(request.Request.Objects):
		return fmt.Errorf("the answer has %d objects instead of %d", len(r.ConvertedObjects), len(request.Request.Objects))
	}
	return nil
}

// replace sets obj to its converted form. In the metadata, a webhook can change only labels and
// annotations.
func replace(obj *unstructured.Unstructured, raw []byte, apiVersion string) error {
	var next unstructured.Unstructured
	if err := json.Unmarshal(raw, &next.Object); err != nil {
		return err
	}
	for _, f := range []struct{ name, got, want string }{
		{"apiVersion", next.GetAPIVersion(), apiVersion},
		{"kind", next.GetKind(), obj.GetKind()},
		{"metadata.name", next.GetName(), obj.GetName()},
		{"metadata.namespace", next.GetNamespace(), obj.GetNamespace()},
		{"metadata.uid", string(next.GetUID()), string(obj.GetUID())},
	} {
		if f.got != f.want {
			return fmt.Errorf("%s is %q instead of %q", f.name, f.got, f.want)
		}
	}
	labels, err := changedStrings(&next, "labels", obj.GetLabels(), metavalidation.ValidateLabels)
	if err != nil {
		return err
	}
	annotations, err := changedStrings(&next, "annotations", obj.GetAnnotations(), apivalidation.ValidateAnnotations)
	if err != nil {
		return err
	}
	obj.SetLabels(labels)
	obj.SetAnnotations(annotations)
	next.Object["metadata"] = obj.Object["metadata"]
	obj.Object = next.Object
	return nil
}

// changedStrings returns a map in the metadata of obj. It validates the map if it differs from old.
func changedStrings(obj *unstructured.Unstructured, name string, old map[string]string,
	validate func(map[string]string, *field.Path) field.ErrorList,
) (map[string]string, error) {
	if value, _, _ := unstructured.NestedFieldNoCopy(obj.Object, "metadata", name); value == nil {
		return nil, nil
	}
	values, _, err := unstructured.NestedStringMap(obj.Object, "metadata", name)
	if err != nil || maps.Equal(values, old) {
		return values, err
	}
	return values, validate(values, field.NewPath("metadata", name)).ToAggregate()
}
