package reject

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/consensus/state"
)

// NothingChanged is the suffix of a rejection message.
const NothingChanged = "; nothing was changed"

// List collects the errors for all objects of a request, so that the user sees them at once.
type List struct {
	denied       []string // objects that the writer may not write
	denial       error    // the error for the first of them
	Violations   []Violation
	others       []*Error
	ManifestErrs []*manifest.Error // invalid updates
}

// A Violation is a host privilege that an object requests and its namespace does not allow.
type Violation struct {
	object.Privilege
	Key       state.Key
	Namespace *corev1.Namespace // nil if it does not exist
	Kubectl   bool              // the hint is for kubectl
}

// A ViolationError is an Error caused by violations.
type ViolationError struct {
	cause      *Error
	violations []Violation
}

func (e *ViolationError) Error() string { return e.cause.Message }

func (e *ViolationError) Unwrap() error { return e.cause }

// StopsRequest reports whether err makes it pointless to check further objects. After a webhook has
// failed, each of them might wait for it too.
func StopsRequest(err error) bool {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Reason == Conflict || e.FromWebhook
	}
	return err != nil && !errors.As(err, new(*manifest.Error)) && !errors.As(err, new(*deniedError))
}

// Add records err and reports whether to continue with the next object.
func (r *List) Add(key state.Key, err error) bool {
	var storeErr *Error
	var manifestErr *manifest.Error
	var violationErr *ViolationError
	switch {
	case err == nil:
	case errors.As(err, &manifestErr):
		more := manifestErr.More
		manifestErr.More = nil
		r.ManifestErrs = append(append(r.ManifestErrs, manifestErr), more...)
	case errors.As(err, new(*deniedError)):
		r.denial = cmp.Or(r.denial, err)
		r.denied = append(r.denied, describe.Singular(key)+"/"+key.Name)
	case errors.As(err, &violationErr):
		r.Violations = append(r.Violations, violationErr.violations...)
	case errors.As(err, &storeErr) && !StopsRequest(err):
		same := func(e *Error) bool { return e.Message == storeErr.Message }
		if !slices.ContainsFunc(r.others, same) {
			r.others = append(r.others, storeErr)
		}
	default:
		return false
	}
	return true
}

// Err combines the recorded errors. It returns nil if there are none.
func (r *List) Err() error {
	all := r.others
	for _, e := range ViolationErrors(r.Violations) {
		all = append(all, e.cause)
	}
	switch {
	case len(r.denied) == 0 && len(all) == 0 && len(r.ManifestErrs) == 0:
		return nil
	case len(r.denied) == 0 && len(all) == 0:
		return manifest.Join(r.ManifestErrs)
	case len(r.ManifestErrs) > 0:
		e := manifest.Join(r.ManifestErrs)
		all = append([]*Error{{Reason: Invalid, Hint: e.Hint, Message: e.Error()}}, all...)
	case len(all) == 0:
		return r.denial
	}
	if len(r.denied) > 0 {
		all = append(all, &Error{Reason: Forbidden, Message: fmt.Sprintf("%v to write %s", r.denial, describe.Few(r.denied))})
	}
	if len(all) == 1 {
		return all[0]
	}
	out := *all[0]
	var text strings.Builder
	for i, e := range all {
		if i > 0 {
			text.WriteString("\n")
		}
		text.WriteString(strings.TrimSuffix(e.Message, NothingChanged))
		if i > 0 && e.Hint != "" && e.Hint != out.Hint {
			text.WriteString(" (" + e.Hint + ")")
		}
	}
	out.Message = text.String() + NothingChanged
	return &out
}

// ViolationErrors returns one error per namespace, listing the privileges that it would have to
// allow.
func ViolationErrors(violations []Violation) []*ViolationError {
	byNamespace := make(map[string][]Violation)
	for _, l := range violations {
		byNamespace[l.Key.Namespace] = append(byNamespace[l.Key.Namespace], l)
	}
	var out []*ViolationError
	for _, ns := range slices.Sorted(maps.Keys(byNamespace)) {
		fields := make(map[string][]string) // requesting fields, by privilege
		for _, l := range byNamespace[ns] {
			fields[l.Description()] = append(fields[l.Description()], describe.Singular(l.Key)+"/"+l.Key.Name+": "+l.Path)
		}
		var parts []string
		for _, privilege := range slices.Sorted(maps.Keys(fields)) {
			parts = append(parts, privilege+" ("+describe.AtMost(fields[privilege], maxListedFields)+")")
		}
		out = append(out, &ViolationError{violations: byNamespace[ns], cause: &Error{
			Reason: Forbidden, Field: byNamespace[ns][0].Path,
			Message: fmt.Sprintf("namespace %q does not allow its Pods to use %s%s", ns, strings.Join(parts, ", "), NothingChanged),
			Hint:    grantHint(ns, byNamespace[ns]),
		}})
	}
	return out
}

// grantHint returns the command that grants a namespace the missing privileges. The command keeps
// the capabilities that the namespace already allows.
func grantHint(name string, violations []Violation) string {
	current := cmp.Or(violations[0].Namespace, &corev1.Namespace{})
	allowed := WithPrivileges(current, violations)
	args := "annotate namespace " + name
	overwrite := ""
	for _, key := range slices.Sorted(maps.Keys(allowed.Annotations)) {
		old, exists := current.Annotations[key]
		if old == allowed.Annotations[key] {
			continue
		}
		args += " " + key + "=" + allowed.Annotations[key]
		if exists {
			overwrite = " --overwrite"
		}
	}
	switch v := violations[0]; {
	case strings.HasPrefix(v.Path, "spec.ephemeralContainers") && v.Kubectl:
		return `use "kubectl debug --profile=baseline", or ask a cluster administrator to allow this with: kubectl ` + args + overwrite
	case strings.HasPrefix(v.Path, "spec.ephemeralContainers"):
		return "ask a user with the admin role to allow this with: skein " + args + overwrite
	case v.Kubectl:
		return "ask a cluster administrator to allow this with: kubectl " + args + overwrite
	}
	return `ask a user with the admin role to run "skein apply --allow", or to allow this in advance with: skein ` + args + overwrite
}

// maxListedFields limits how many fields are listed for one privilege.
const maxListedFields = 20

// WithPrivileges returns a copy of ns that allows the privileges in violations.
func WithPrivileges(ns *corev1.Namespace, violations []Violation) *corev1.Namespace {
	out := ns.DeepCopy()
	if out.Annotations == nil {
		out.Annotations = make(map[string]string)
	}
	for _, l := range violations {
		if l.Policy != object.AnnotationCapabilities {
			out.Annotations[l.Policy] = object.PolicyAllow
			continue
		}
		caps := strings.FieldsFunc(out.Annotations[l.Policy], func(r rune) bool { return r == ',' || r == ' ' })
		caps = append(caps, l.Value)
		if l.Value != "" {
			slices.Sort(caps)
			out.Annotations[l.Policy] = strings.Join(slices.Compact(caps), ",")
		}
	}
	return out
}
