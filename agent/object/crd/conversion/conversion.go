// Package conversion converts custom objects between the versions of their kind, with the strategy
// that their CustomResourceDefinition names.
package conversion

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

const (
	// timeout limits one call. It is below the time limit of a write, so that the client learns
	// which webhook failed.
	timeout = 30 * time.Second
	// A call has at most batchObjects objects, and ends with the one that exceeds batchBytes. That
	// keeps requests and responses within the limits of both sides.
	batchObjects = 100
	batchBytes   = 512 << 10
)

// A Caller posts request to a webhook as JSON and decodes the answer into response.
type Caller func(ctx context.Context, config admissionregistrationv1.WebhookClientConfig, request, response any) error

// Error reports that a conversion webhook failed or returned an invalid answer.
type Error struct {
	APIVersion, Kind string // of the objects before the conversion
	Err              error
}

// Error has the wording of kube-apiserver, which some controllers match.
func (e *Error) Error() string {
	return fmt.Sprintf("conversion webhook for %s, Kind=%s failed: %v", e.APIVersion, e.Kind, e.Err)
}

func (e *Error) Unwrap() error { return e.Err }

// Convert converts objects of one kind to apiVersion, in place. how may be nil, which means the
// strategy None. Objects that already have that version need no call. The caller must prune the
// results. If Convert fails, the error is an [*Error] and some objects may have been converted.
func Convert(ctx context.Context, call Caller, how *apiextensionsv1.CustomResourceConversion, apiVersion string, objs ...*unstructured.Unstructured) error {
	pending := slices.DeleteFunc(slices.Clone(objs), func(obj *unstructured.Unstructured) bool { return obj.GetAPIVersion() == apiVersion })
	if !UsesWebhook(how) {
		for _, obj := range pending {
			obj.SetAPIVersion(apiVersion)
		}
		return nil
	}
	for len(pending) > 0 {
		failure := &Error{APIVersion: pending[0].GetAPIVersion(), Kind: pending[0].GetKind()}
		if call == nil || how.Webhook == nil || how.Webhook.ClientConfig == nil {
			failure.Err = errors.New("no webhook is available")
			return failure
		}
		var done int
		done, failure.Err = convertBatch(ctx, call, how.Webhook, apiVersion, pending)
		if failure.Err != nil {
			return failure
		}
		pending = pending[done:]
	}
	return nil
}

// UsesWebhook reports whether a conversion calls a webhook. how may be nil.
func UsesWebhook(how *apiextensionsv1.CustomResourceConversion) bool {
	return how != nil && how.Strategy == apiextensionsv1.WebhookConverter
}
