package store

import (
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionregistration"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

const whyNotAdmin = "writing this kind requires the admin role"

// SkipUnavailable removes the objects of optional kinds, definitions and custom objects that
// cannot be written, and returns a message for each. This is for compatibility: releases that do not
// support these kinds let any user skip them on request.
func (s *Store) SkipUnavailable(by Writer, all []manifest.Manifest) (kept []manifest.Manifest, skipped []string) {
	return skipManifests(all, func(m *manifest.Manifest) string {
		switch {
		case m.Untyped():
			return s.untypedUnavailable(by, m)
		case object.Optional(m.Kind.Name):
			return s.unavailable(by, m)
		}
		return ""
	})
}

// SkipExtensions removes the APIServices that cannot be written, and such webhook configurations if
// they match only custom resources that the cluster does not have. It returns a message for each.
// This is for compatibility: releases without these kinds always skip such objects.
func (s *Store) SkipExtensions(by Writer, all []manifest.Manifest) (kept []manifest.Manifest, skipped []string) {
	return skipManifests(all, func(m *manifest.Manifest) string {
		if m.Kind.Name == object.KindAPIService {
			return s.unavailable(by, m)
		}
		if m.Kind.Name != object.KindMutatingWebhookConfiguration && m.Kind.Name != object.KindValidatingWebhookConfiguration {
			return ""
		}
		why := s.unavailable(by, m)
		if why == "" || !s.matchesOnlyMissingGroups(m.Object) {
			return ""
		}
		return "it only applies to custom resources that the cluster does not have, and " + why
	})
}

// skipManifests removes the manifests for which reason returns a text.
func skipManifests(all []manifest.Manifest, reason func(*manifest.Manifest) string) (kept []manifest.Manifest, skipped []string) {
	for i := range all {
		if why := reason(&all[i]); why == "" {
			kept = append(kept, all[i])
		} else {
			skipped = append(skipped, describe.Key(all[i].Key())+" was skipped: "+why)
		}
	}
	return kept, skipped
}

// unavailable returns why an object of a built-in kind cannot be written, or "".
func (s *Store) unavailable(by Writer, m *manifest.Manifest) string {
	if m.Kind.Writer == object.RoleAdmin && request.CheckApply(by, m.Key(), false) != nil {
		return whyNotAdmin
	}
	return ""
}

// untypedUnavailable returns why a definition or a custom object is skipped, or "".
func (s *Store) untypedUnavailable(by Writer, m *manifest.Manifest) (why string) {
	custom := object.IsCustom(m.Kind.Name)
	switch {
	case custom && s.definitions.Current().Named(m.Kind.Name) == nil: // the same manifest defines the kind
		if request.CheckApply(by, state.Key{Kind: object.KindCustomResourceDefinition, Name: m.Kind.Name}, false) != nil {
			why = "creating its CustomResourceDefinition requires the admin role"
		}
	case !m.Kind.Namespaced && request.CheckApply(by, m.Key(), false) != nil && request.CheckApply(by, m.Key(), true) != nil:
		why = whyNotAdmin
	}
	if why != "" && custom {
		if u := m.Desired(); object.IsExtension(u.GetAPIVersion()) && !object.Dispensable(u.GetKind(), u.GetAPIVersion()) {
			return "" // skipping a policy would remove a restriction
		}
	}
	return why
}

// matchesOnlyMissingGroups reports whether all rules of a webhook configuration are about custom
// groups that have no definition.
func (s *Store) matchesOnlyMissingGroups(configuration object.Object) bool {
	mayExist := func(group string) bool {
		return !object.IsExtension(group+"/v1") ||
			slices.ContainsFunc(s.definitions.Current().All(), func(d *crd.Definition) bool { return d.GroupKind().Group == group })
	}
	for _, hook := range admissionregistration.Webhooks(configuration) {
		for _, rule := range hook.Rules {
			if slices.ContainsFunc(rule.APIGroups, mayExist) {
				return false
			}
		}
	}
	return true
}
