package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	admissionv1 "k8s.io/api/admission/v1"
	v1 "k8s.io/api/admissionregistration/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	kubejson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/apimachinery/pkg/util/uuid"
	webhookerrors "k8s.io/apiserver/pkg/admission/plugin/webhook/errors"
	"k8s.io/apiserver/pkg/warning"
	"k8s.io/utils/ptr"
)

// invoke calls a webhook and applies its failure policy. It returns the patched object, or nil if
// the webhook has changed nothing.
func (a *Admitter) invoke(ctx context.Context, c *call) (patched runtime.Object, err error) {
	h := c.hook
	var response *admissionv1.AdmissionResponse
	var patch jsonpatch.Patch
	err = h.health.observe(ctx, func() (err error) {
		if response, err = a.send(ctx, c); err == nil && response.Allowed && len(response.Patch) > 0 && h.mutating {
			if patch, err = jsonpatch.DecodePatch(response.Patch); err != nil {
				return fmt.Errorf("decode the patch: %w", err)
			}
		}
		return err
	})
	switch {
	case err == nil:
	case ctx.Err() == nil && *h.FailurePolicy == v1.Ignore:
		return patched, nil
	case ctx.Err() == nil && c.request.ignoreFailures:
		warning.AddWarning(ctx, "", fmt.Sprintf("skipped webhook %q, which is failing: %v", h.Name, err))
		return patched, nil
	case ctx.Err() == nil && a.repairs(h, c.request):
		warning.AddWarning(ctx, "", fmt.Sprintf("skipped webhook %q, which is failing, because this object is needed to run a webhook: %v", h.Name, err))
		return patched, nil
	default:
		// Installers wait for a webhook by matching the wording of kube-apiserver.
		return nil, apierrors.NewInternalError(fmt.Errorf("failed calling webhook %q: failed to call webhook: %w", h.Name, err))
	}
	for _, text := range response.Warnings {
		warning.AddWarning(ctx, "", text)
	}
	if !response.Allowed {
		return nil, webhookerrors.ToStatusErr(h.Name, response.Result)
	}
	if len(patch) > 0 {
		if patched, err = applyPatch(ctx, c.object, patch); err != nil {
			return nil, apierrors.NewInternalError(fmt.Errorf("apply the patch of webhook %q: %w", h.Name, err))
		}
	}
	return patched, nil
}

// send exchanges an AdmissionReview with a webhook. Both versions of it have the same fields.
func (a *Admitter) send(ctx context.Context, c *call) (*admissionv1.AdmissionResponse, error) {
	h := c.hook
	i := slices.IndexFunc(h.AdmissionReviewVersions, func(v string) bool { return v == "v1" || v == "v1beta1" })
	if i < 0 {
		return nil, errors.New("admissionReviewVersions has neither v1 nor v1beta1")
	}
	version := h.AdmissionReviewVersions[i]
	sent := admissionv1.AdmissionReview{
		TypeMeta: metav1.TypeMeta{APIVersion: admissionv1.GroupName + "/" + version, Kind: "AdmissionReview"}, Request: c.review(),
	}
	timeout := time.Duration(*h.TimeoutSeconds) * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var received admissionv1.AdmissionReview
	if err := a.Call(ctx, h.ClientConfig, &sent, &received); errors.Is(ctx.Err(), context.DeadlineExceeded) && err != nil {
		return nil, fmt.Errorf("%w (no response within %s)", err, timeout)
	} else if err != nil {
		return nil, err
	}
	switch r := received.Response; {
	case r == nil:
		return nil, errors.New("the AdmissionReview has no response")
	case version != "v1": // v1beta1 has no further requirements
	case received.TypeMeta != sent.TypeMeta:
		return nil, fmt.Errorf("the response is not an AdmissionReview of %s", sent.APIVersion)
	case r.UID != sent.Request.UID:
		return nil, errors.New("response.uid is not the uid of the request")
	case !h.mutating && (len(r.Patch) > 0 || r.PatchType != nil):
		return nil, errors.New("a validating webhook may not return a patch")
	case len(r.Patch) > 0 && ptr.Deref(r.PatchType, "") != admissionv1.PatchTypeJSONPatch:
		return nil, errors.New(`response.patchType must be "JSONPatch"`)
	}
	return received.Response, nil
}

func (c *call) review() *admissionv1.AdmissionRequest {
	r := c.request
	out := &admissionv1.AdmissionRequest{
		UID: uuid.NewUUID(), Name: r.GetName(), Namespace: r.GetNamespace(), Operation: admissionv1.Operation(r.GetOperation()),
		Kind: metav1.GroupVersionKind(c.as.Kind), Resource: metav1.GroupVersionResource(c.as.GroupVersionResource), SubResource: r.GetSubresource(),
		RequestKind: new(metav1.GroupVersionKind(r.GetKind())), RequestResource: new(metav1.GroupVersionResource(r.GetResource())), RequestSubResource: r.GetSubresource(),
		Object: runtime.RawExtension{Object: c.object}, OldObject: runtime.RawExtension{Object: c.old},
		Options: runtime.RawExtension{Object: r.GetOperationOptions()}, DryRun: new(r.IsDryRun()),
	}
	if u := r.GetUserInfo(); u != nil {
		out.UserInfo = authenticationv1.UserInfo{Username: u.GetName(), UID: u.GetUID(), Groups: u.GetGroups(), Extra: map[string]authenticationv1.ExtraValue{}}
		for key, values := range u.GetExtra() {
			out.UserInfo.Extra[key] = values
		}
	}
	return out
}

// applyPatch returns the patched form of obj, or nil if it equals obj.
func applyPatch(ctx context.Context, obj runtime.Object, patch jsonpatch.Patch) (patched runtime.Object, err error) {
	if obj == nil {
		return nil, errors.New("this operation has no object to modify")
	}
	doc, err := json.Marshal(obj)
	if err != nil {
		return nil, err
	}
	// Each copy operation can double the document, so the size is checked after each of them.
	for limit := len(doc) + maxGrowth; len(patch) > 0; {
		n := slices.IndexFunc(patch, func(op jsonpatch.Operation) bool { return op.Kind() == "copy" }) + 1
		if n == 0 {
			n = len(patch)
		}
		if doc, err = patch[:n].Apply(doc); err != nil {
			return nil, err
		}

		patch = patch[n:]
		if len(doc) > limit {
			return nil, fmt.Errorf("it adds more than %d MiB to the object", maxGrowth>>20)
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
	next := reflect.New(reflect.TypeOf(obj).Elem()).Interface().(runtime.Object)
	if err := kubejson.Unmarshal(doc, next); err != nil {
		return nil, err
	}
	if next.GetObjectKind().GroupVersionKind() != obj.GetObjectKind().GroupVersionKind() {
		return nil, errors.New("it changes the apiVersion or the kind")
	}
	// The request was authorized for one name and namespace.
	if before, ok := obj.(metav1.Object); ok {
		after := next.(metav1.Object)
		if after.GetNamespace() == "" {
			after.SetNamespace(before.GetNamespace())
		}
		if after.GetNamespace() != before.GetNamespace() || before.GetName() != "" && after.GetName() != before.GetName() {
			return nil, errors.New("it changes the name or the namespace")
		}
	}
	if !equality.Semantic.DeepEqual(obj, next) {
		patched = next
	}
	return patched, nil
}
