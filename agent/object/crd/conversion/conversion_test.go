package conversion

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

var byWebhook = &apiextensionsv1.CustomResourceConversion{
	Strategy: apiextensionsv1.WebhookConverter,
	Webhook:  &apiextensionsv1.WebhookConversion{ClientConfig: &apiextensionsv1.WebhookClientConfig{}, ConversionReviewVersions: []string{"v9", "v1"}},
}

func dial(name string) *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: map[string]any{"apiVersion": "a.test/v1", "kind": "Dial", "metadata": map[string]any{"name": name}}}
}

// hook returns a webhook that converts to v2, and then replaces text in its answer.
func hook(sizes *[]int, replacements ...string) Caller {
	return func(_ context.Context, _ admissionregistrationv1.WebhookClientConfig, request, response any) error {
		in := request.(*apiextensionsv1.ConversionReview)
		*sizes = append(*sizes, len(in.Request.Objects))
		answer, err := json.Marshal(apiextensionsv1.ConversionReview{TypeMeta: in.TypeMeta, Response: &apiextensionsv1.ConversionResponse{
			UID: in.Request.UID, ConvertedObjects: in.Request.Objects, Result: metav1.Status{Status: metav1.StatusSuccess},
		}})
		text := strings.NewReplacer(replacements...).Replace(strings.ReplaceAll(string(answer), "a.test/v1", "a.test/v2"))
		return errors.Join(err, json.Unmarshal([]byte(text), response))
	}
}

func TestBatches(t *testing.T) {
	t.Parallel()
	var objs []*unstructured.Unstructured
	for i := range 150 {
		objs = append(objs, dial(strconv.Itoa(i)))
	}
	objs[0].SetAPIVersion("a.test/v2")
	objs[2].Object["data"] = strings.Repeat("x", batchBytes)
	var sizes []int
	call := hook(&sizes, `"metadata":{"name"`, `"metadata":{"labels":{"a":"b"},"finalizers":["a.test/added"],"name"`)
	if err := Convert(t.Context(), call, byWebhook, "a.test/v2", objs...); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]int{2, 100, 47}, sizes); diff != "" {
		t.Errorf("objects per call (-want +got):\n%s", diff)
	}
	want := dial("149")
	want.SetAPIVersion("a.test/v2")
	want.SetLabels(map[string]string{"a": "b"})
	if diff := cmp.Diff(want, objs[149]); diff != "" {
		t.Errorf("last object (-want +got):\n%s", diff)
	}
}

func TestInvalidAnswers(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ from, to, want string }{
		{"ConversionReview", "Other", "not a ConversionReview"},
		{`"response"`, `"other"`, "no response"},
		{`"uid":"`, `"uid":"x`, "another request"},
		{`"status":"Success"`, `"status":"Failure","message":"too old"`, "too old"},
		{`"convertedObjects"`, `"other"`, "0 objects instead of 1"},
		{"a.test/v2", "a.test/v1", "apiVersion is"},
		{`"name":"a"`, `"name":"b"`, "metadata.name is"},
		{`"name":"a"`, `"name":"a","labels":{"not valid":""}`, "metadata.labels"},
	} {
		err := Convert(t.Context(), hook(new([]int), tt.from, tt.to), byWebhook, "a.test/v2", dial("a"))
		if failure := new(Error); !errors.As(err, &failure) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("with %s in the answer: got error %v, want %q", tt.to, err, tt.want)
		}
	}
}
