// Package reject defines the errors with which the store rejects a request, and combines those of
// several objects.
package reject

import (
	"fmt"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/skein-dev/skein/agent/object"
)

// A Reason is a machine-readable cause of a rejected request. The values match Kubernetes where it
// has an equivalent.
type Reason string

// Reasons for an Error. An invalid manifest is reported as a *manifest.Error instead, and a write
// based on a stale version as a *state.ConflictError.
const (
	Invalid          Reason = "Invalid"
	NotFound         Reason = "NotFound"
	NoNamespace      Reason = "NamespaceNotFound" // the namespace of a new object does not exist
	AlreadyExists    Reason = "AlreadyExists"
	Conflict         Reason = "Conflict"           // concurrent modification
	Busy             Reason = "Busy"               // a project's operation must end first
	Refused          Reason = "PreconditionFailed" // not allowed in the current state
	Forbidden        Reason = "Forbidden"
	Exhausted        Reason = "Exhausted" // no address or port is free
	MethodNotAllowed Reason = "MethodNotAllowed"
	TooManyRequests  Reason = "TooManyRequests"
	TooLarge         Reason = "RequestEntityTooLarge"
)

// An Error is a rejected request. Nothing was changed.
type Error struct {
	Reason  Reason
	Field   string // path of the offending field; may be empty
	Hint    string // suggested fix; may be empty
	Message string
	Why     string // the cause only, without a suffix such as "nothing was changed"; may be empty
	// Causes lists the invalid fields, if the object was checked by Kubernetes' own validation.
	Causes field.ErrorList

	// The write path reads these.
	FromWebhook bool
	Listener    string // the allocation key of a port that is refused because a program listens on it
}

func (e *Error) Error() string { return e.Message }

// Errorf returns an *Error. hint may be empty.
func Errorf(reason Reason, hint, format string, args ...any) error {
	return &Error{Reason: reason, Hint: hint, Message: fmt.Sprintf(format, args...)}
}

// WithField sets the offending field of err if it is an *Error.
func WithField(field string, err error) error {
	if e, ok := err.(*Error); ok { //nolint:errorlint // err is never wrapped, because the caller just created it
		e.Field = field
	}
	return err
}

// NotFoundError returns the error for a missing object. name is the name that the caller requested.
func NotFoundError(kind object.Kind, namespace, name string) *Error {
	e := &Error{Reason: NotFound, Message: fmt.Sprintf("%s %q not found", kind.Singular, name), Hint: `list them with "skein get ` + kind.Singular + "\""}
	if namespace != "" {
		e.Message += " in namespace " + namespace
		if namespace != metav1.NamespaceDefault {
			e.Hint = `list them with "skein get ` + kind.Singular + " -n " + namespace + "\""
		}
	}
	return e
}

// Cause returns the text of an error without the assurance that nothing was changed, for callers
// that report the error as part of a larger operation.
func Cause(err error) string { return strings.TrimSuffix(err.Error(), NothingChanged) }

// A deniedError wraps an error of Writer.Can.
type deniedError struct{ cause error }

func (e *deniedError) Error() string { return e.cause.Error() }

func (e *deniedError) Unwrap() error { return e.cause }

// Denied marks err as the reason why a writer may not perform an action.
func Denied(err error) error { return &deniedError{cause: err} }
