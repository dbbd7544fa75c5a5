package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

// nothingChanged is the suffix of a rejection message.
const nothingChanged = "; nothing was changed"

// rejections collects the errors for all objects of a request, so that the user sees them at once.
type rejections struct {
	denied       []string // objects that the writer may not write
	denial       error    // the error for the first of them
	violations   []violation
	others       []*Error
	manifestErrs []*manifest.Error // invalid updates
}

// A violation is a host privilege that an object requests and its namespace does not allow.
type violation struct {
	object.Privilege
	key       state.Key
	namespace *corev1.Namespace // nil if it does not exist
	kubectl   bool              // the hint is for kubectl
}

// A violationError is an Error caused by violations.
type violationError struct {
	cause      *Error
	violations []violation
}

func (e *violationError) Error() string { return e.cause.Message }

func (e *violationError) Unwrap() error { return e.cause }

// stopsRequest reports whether err makes it pointless to check further objects. After a webhook has
// failed, each of them might wait for it too.
func stopsRequest(err error) bool {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Reason == Conflict || e.fromWebhook
	}
	return err != nil && !errors.As(err, new(*manifest.Error)) && !errors.As(err, new(*deniedError))
}

// add records err and reports whether to continue with the next object.
func (r *rejections) add(key state.Key, err error) bool {
	var storeErr *Error
	var manifestErr *manifest.Error
	var violationErr *violationError
	switch {
	case err == nil:
	case errors.As(err, &manifestErr):
		more := manifestErr.More
		manifestErr.More = nil
		r.manifestErrs = append(append(r.manifestErrs, manifestErr), more...)
	case errors.As(err, new(*deniedError)):
		r.denial = cmp.Or(r.denial, err)
		r.denied = append(r.denied, singular(key)+"/"+key.Name)
	case errors.As(err, &violationErr):
		r.violations = append(r.violations, violationErr.violations...)
	case errors.As(err, &storeErr) && !stopsRequest(err):
		same := func(e *Error) bool { return e.Message == storeErr.Message }
		if !slices.ContainsFunc(r.others, same) {
			r.others = append(r.others, storeErr)
		}
	default:
		return false
	}
	return true
}

// err combines the recorded errors. It returns nil if there are none.
func (r *rejections) err() error {
	all := r.others
	for _, e := range violationErrors(r.violations) {
		all = append(all, e.cause)
	}
	switch {
	case len(r.denied) == 0 && len(all) == 0 && len(r.manifestErrs) == 0:
		return nil
	case len(r.denied) == 0 && len(all) == 0:
		return manifest.Join(r.manifestErrs)
	case len(r.manifestErrs) > 0:
		e := manifest.Join(r.manifestErrs)
		all = append([]*Error{{Reason: Invalid, Hint: e.Hint, Message: e.Error()}}, all...)
	case len(all) == 0:
		return r.denial
	}
	if len(r.denied) > 0 {
		all = append(all, &Error{Reason: Forbidden, Message: fmt.Sprintf("%v to write %s", r.denial, joinFew(r.denied))})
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
		text.WriteString(strings.TrimSuffix(e.Message, nothingChanged))
		if i > 0 && e.Hint != "" && e.Hint != out.Hint {
			text.WriteString(" (" + e.Hint + ")")
		}
	}
	out.Message = text.String() + nothingChanged
	return &out
}

// Precheck returns the reasons for which the objects would be rejected, or nil if there are none.
// It ignores errors in the manifests' fields, because the manifests may be only partly parsed.
func (s *Store) Precheck(ctx context.Context, by Writer, manifests []manifest.Manifest, opt ApplyOptions) error {
	set, _, err := s.newApplySet(by.From(fromPrecheck), manifests, opt)
	if err != nil {
		return err
	}
	found := rejections{}
	for i := range set.manifests {
		m := &set.manifests[i]
		var err error
		if m.Kind.Name == object.KindService || m.Kind.Name == object.KindRouter { // their steps allocate addresses
			_, exists := s.state().Get(m.Key())
			err = cmp.Or(checkCompare(by, m.Key(), exists), s.checkNamespace(m.Key().Namespace, set.manifests))
		} else if !m.Untyped() {
			_, err = s.planWrite(s.prepare(ctx, set, s.mergeChange(m)))
		}
		if !found.add(m.Key(), err) {
			break
		}
	}
	found.manifestErrs = nil
	if opt.Allow && by.can(changePodPolicy("")) == nil {
		found.violations = nil
	}
	return found.err()
}

// violationErrors returns one error per namespace, listing the privileges that it would have to
// allow.
func violationErrors(violations []violation) []*violationError {
	byNamespace := make(map[string][]violation)
	for _, l := range violations {
		byNamespace[l.key.Namespace] = append(byNamespace[l.key.Namespace], l)
	}
	var out []*violationError
	for _, ns := range slices.Sorted(maps.Keys(byNamespace)) {
		fields := make(map[string][]string) // requesting fields, by privilege
		for _, l := range byNamespace[ns] {
			fields[l.Description()] = append(fields[l.Description()], singular(l.key)+"/"+l.key.Name+": "+l.Path)
		}
		var parts []string
		for _, privilege := range slices.Sorted(maps.Keys(fields)) {
			parts = append(parts, privilege+" ("+joinAtMost(fields[privilege], maxListedFields)+")")
		}
		out = append(out, &violationError{violations: byNamespace[ns], cause: &Error{
			Reason: Forbidden, Field: byNamespace[ns][0].Path,
			Message: fmt.Sprintf("namespace %q does not allow its Pods to use %s%s", ns, strings.Join(parts, ", "), nothingChanged),
			Hint:    grantHint(ns, byNamespace[ns]),
		}})
	}
	return out
}

// grantHint returns the command that grants a namespace the missing privileges. The command keeps
// the capabilities that the namespace already allows.
func grantHint(name string, violations []violation) string {
	current := cmp.Or(violations[0].namespace, &corev1.Namespace{})
	allowed := withPrivileges(current, violations)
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
	case strings.HasPrefix(v.Path, "spec.ephemeralContainers") && v.kubectl:
		return `use "kubectl debug --profile=baseline", or ask a cluster administrator to allow this with: kubectl ` + args + overwrite
	case strings.HasPrefix(v.Path, "spec.ephemeralContainers"):
		return "ask a user with the admin role to allow this with: skein " + args + overwrite
	case v.kubectl:
		return "ask a cluster administrator to allow this with: kubectl " + args + overwrite
	}
	return `ask a user with the admin role to run "skein apply --allow", or to allow this in advance with: skein ` + args + overwrite
}

// maxListedFields limits how many fields are listed for one privilege.
const maxListedFields = 20

// joinFew lists up to three names and counts the rest.
func joinFew(names []string) string { return joinAtMost(names, 3) }

// joinAtMost lists up to limit distinct names in sorted order and counts the rest.
func joinAtMost(names []string, limit int) string {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) > limit {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
	}
	return strings.Join(names, ", ")
}

// withPrivileges returns a copy of ns that allows the privileges in violations.
func withPrivileges(ns *corev1.Namespace, violations []violation) *corev1.Namespace {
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
