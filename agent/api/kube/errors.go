package kube

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/crd/conversion"
	"github.com/skein-dev/skein/agent/object/inputsize"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
)

var (
	errNoSuchPath = newStatus(http.StatusNotFound, metav1.StatusReasonNotFound, "the server could not find the requested resource")
	errMethod     = newStatus(http.StatusMethodNotAllowed, metav1.StatusReasonMethodNotAllowed, "the server does not allow this method on the requested resource")
)

// errModified has the wording of kube-apiserver, which some controllers match.
func errModified(res schema.GroupResource, name string) *apierrors.StatusError {
	return apierrors.NewConflict(res, name, errors.New("the object has been modified; please apply your changes to the latest version and try again"))
}

// newStatus returns an error whose details are not nil. Some kubectl commands crash without them.
func newStatus(code int32, reason metav1.StatusReason, message string) *apierrors.StatusError {
	return &apierrors.StatusError{ErrStatus: metav1.Status{Status: metav1.StatusFailure, Code: code, Reason: reason, Message: message, Details: &metav1.StatusDetails{}}}
}

// A subject is the object or collection that an error is about.
type subject struct {
	resource        schema.GroupResource
	kind            schema.GroupKind
	namespace, name string
}

// status converts any error to the Status that the client receives.
func (s *Server) status(ctx context.Context, about subject, err error) *apierrors.StatusError {
	var (
		known    apierrors.APIStatus
		refusal  *store.Error
		invalid  *manifest.Error
		upstream *connect.Error
		failed   *conversion.Error
	)
	switch {
	case errors.As(err, &failed):
		return newStatus(http.StatusInternalServerError, metav1.StatusReasonInternalError, failed.Error())
	case errors.As(err, &known):
		return &apierrors.StatusError{ErrStatus: known.Status()}
	case errors.As(err, &refusal):
		visible := *refusal
		if visible.Reason != store.Forbidden { // a denial names only what the caller requested
			visible.Message, visible.Hint = s.cfg.Backend.RedactError(ctx, visible.Message, visible.Hint)
		}
		return about.refusal(&visible)
	case errors.As(err, &invalid):
		var causes []metav1.StatusCause
		for _, e := range append([]*manifest.Error{invalid}, invalid.More...) {
			causes = append(causes, invalidField(e.Path, withHint(s.cfg.Backend.RedactError(ctx, e.Msg, e.Hint))))
		}
		return about.invalid(causes)
	case errors.As(err, new(*inputsize.Error)):
		return newStatus(http.StatusRequestEntityTooLarge, metav1.StatusReasonRequestEntityTooLarge, err.Error())
	case isStale(err):
		return errModified(about.resource, about.name)
	case errors.Is(err, consensus.ErrUncertain):
		return newStatus(http.StatusGatewayTimeout, metav1.StatusReasonTimeout, "the leader was lost during the write; the change may or may not have been applied")
	case errors.Is(err, consensus.ErrInvalid):
		return newStatus(http.StatusRequestEntityTooLarge, metav1.StatusReasonRequestEntityTooLarge, s.cfg.Backend.ErrorText(ctx, err))
	case errors.Is(err, consensus.ErrNotLeader):
		responseFrom(ctx).noLeader.Store(true)
	}
	code, _, _ := s.cfg.Backend.Explain(ctx, err)
	if errors.As(err, &upstream) {
		code = upstream.Code()
	} else if code == connect.CodeInternal {
		s.cfg.Backend.Log.ErrorContext(ctx, "Kubernetes API request failed", "resource", about.resource.String(), "name", about.name, "err", err)
	}
	text := s.cfg.Backend.ErrorWithHint(ctx, err)
	if code == connect.CodePermissionDenied {
		return apierrors.NewForbidden(about.resource, about.name, text)
	}
	if backend.Retryable(err) {
		return retryable(statusOfCode(code, text.Error()))
	}
	return statusOfCode(code, text.Error())
}

// retryable adds the delay without which client-go does not repeat a request.
func retryable(err *apierrors.StatusError) *apierrors.StatusError {
	err.ErrStatus.Details = &metav1.StatusDetails{RetryAfterSeconds: backend.RetryAfter}
	return err
}

func statusOfCode(code connect.Code, message string) *apierrors.StatusError {
	switch code {
	case connect.CodeInvalidArgument, connect.CodeFailedPrecondition, connect.CodeOutOfRange:
		return newStatus(http.StatusBadRequest, metav1.StatusReasonBadRequest, message)
	case connect.CodeUnauthenticated:
		return newStatus(http.StatusUnauthorized, metav1.StatusReasonUnauthorized, message)
	case connect.CodePermissionDenied:
		return newStatus(http.StatusForbidden, metav1.StatusReasonForbidden, message)
	case connect.CodeNotFound:
		return newStatus(http.StatusNotFound, metav1.StatusReasonNotFound, message)
	case connect.CodeAlreadyExists:
		return newStatus(http.StatusConflict, metav1.StatusReasonAlreadyExists, message)
	case connect.CodeAborted:
		return newStatus(http.StatusConflict, metav1.StatusReasonConflict, message)
	case connect.CodeResourceExhausted:
		return apierrors.NewTooManyRequests(message, backend.RetryAfter)
	case connect.CodeUnavailable:
		return newStatus(http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable, message)
	case connect.CodeDeadlineExceeded, connect.CodeCanceled:
		return newStatus(http.StatusGatewayTimeout, metav1.StatusReasonTimeout, message)
	default:
		return newStatus(http.StatusInternalServerError, metav1.StatusReasonInternalError, message)
	}
}

// refusal converts an error of the store. Missing and existing objects get Kubernetes' wording,
// because scripts match it.
func (a subject) refusal(e *store.Error) *apierrors.StatusError {
	if len(e.Causes) > 0 {
		return apierrors.NewInvalid(a.kind, a.name, e.Causes)
	}
	text := withHint(e.Message, e.Hint)
	switch e.Reason {
	case store.NotFound:
		return apierrors.NewNotFound(a.resource, a.name)
	case store.NoNamespace:
		return apierrors.NewNotFound(schema.GroupResource{Resource: "namespaces"}, a.namespace)
	case store.AlreadyExists:
		if e.Field != "" { // an address or port is taken, not the name
			return a.invalid([]metav1.StatusCause{invalidField(e.Field, text)})
		}
		return apierrors.NewAlreadyExists(a.resource, a.name)
	case store.Conflict, store.Busy:
		return apierrors.NewConflict(a.resource, a.name, errors.New(text))
	case store.MethodNotAllowed:
		return newStatus(http.StatusMethodNotAllowed, metav1.StatusReasonMethodNotAllowed, text)
	case store.TooManyRequests:
		return apierrors.NewTooManyRequests(text, backend.RetryAfter)
	case store.TooLarge:
		return newStatus(http.StatusRequestEntityTooLarge, metav1.StatusReasonRequestEntityTooLarge, text)
	case store.Invalid, store.Exhausted:
		return a.invalid([]metav1.StatusCause{invalidField(e.Field, text)})
	case store.Refused:
		if e.Field != "" {
			return a.invalid([]metav1.StatusCause{invalidField(e.Field, text)})
		}
	case store.Forbidden:
	}
	return apierrors.NewForbidden(a.resource, a.name, errors.New(text))
}

func isStoreNotFound(err error) bool {
	var e *store.Error
	return errors.As(err, &e) && e.Reason == store.NotFound
}

const immutablePrefix = "field is immutable: it "

// invalidField returns the cause of a 422 error. Controllers look for Kubernetes' wording to decide
// whether they must recreate an object.
func invalidField(path, message string) metav1.StatusCause {
	if strings.HasPrefix(message, "cannot be changed") {
		message = immutablePrefix + message
	}
	return metav1.StatusCause{Type: metav1.CauseTypeFieldValueInvalid, Field: path, Message: message}
}

// invalid returns a 422 error. kubectl prints its causes and not its message.
func (a subject) invalid(causes []metav1.StatusCause) *apierrors.StatusError {
	if a.kind == (schema.GroupKind{Group: "apps", Kind: "StatefulSet"}) {
		causes = statefulSetCauses(causes)
	}
	message := fmt.Sprintf("%s %q is invalid: ", a.kind, a.name)
	for i, c := range causes {
		if i > 0 {
			message += "; "
		}
		if c.Field != "" {
			message += c.Field + ": "
		}
		message += c.Message
	}
	out := newStatus(http.StatusUnprocessableEntity, metav1.StatusReasonInvalid, message)
	out.ErrStatus.Details = &metav1.StatusDetails{Group: a.kind.Group, Kind: a.kind.Kind, Name: a.name, Causes: causes}
	return out
}

func withHint(message, hint string) string {
	if hint == "" {
		return message
	}
	return message + "; " + hint
}

// WriteError responds with the Status that corresponds to a Connect code. It is for errors that
// occur before a request reaches Serve. CodeUnavailable means that the request had no effect.
func WriteError(w http.ResponseWriter, code connect.Code, message, hint string) {
	status := statusOfCode(code, withHint(message, hint))
	if code == connect.CodeUnavailable {
		status = retryable(status)
	}
	writeStatus(w, status)
}

// writeStatus responds in JSON, which clients accept for errors whatever they have requested.
func writeStatus(w http.ResponseWriter, err *apierrors.StatusError) {
	status := err.Status()
	status.Kind = "Status"
	status.APIVersion = "v1"
	if status.Details == nil {
		status.Details = &metav1.StatusDetails{}
	}
	if seconds := status.Details.RetryAfterSeconds; seconds > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(int(seconds)))
	}
	writeJSON(w, int(status.Code), status)
}
