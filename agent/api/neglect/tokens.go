package neglect

import (
	"context"
	"fmt"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
)

const (
	// A token expires soon in its last maxTokenNotice, or in the last quarter of a shorter lifetime.
	maxTokenNotice = 30 * day
	// shortLived is the lifetime up to which a token is meant to expire.
	shortLived = 7 * day
)

// expiringTokens finds the tokens that expire soon. Callers who may not list tokens see only their own.
func (f *Finder) expiringTokens(ctx context.Context) (notes []Note, _ error) {
	seesAll := f.server.Allowed(ctx, authz.Action("list", authz.APIGroup, authz.ResourceTokens))
	tokens, err := list[object.Token](f.store(), object.KindToken)
	for _, t := range tokens {
		visible := seesAll || backend.CallerFrom(ctx).User.UID == string(t.UID)
		if !visible || t.Spec.Role == "" || t.Spec.Expires == nil {
			continue
		}

		lifetime := t.Spec.Expires.Sub(t.CreationTimestamp.Time)
		left := t.Spec.Expires.Sub(f.server.Cfg.Now())
		soon := left > 0 && left <= min(maxTokenNotice, lifetime/4)
		if !soon || lifetime <= shortLived {
			continue
		}

		name := t.Name
		if t.Spec.Description != "" {
			name += fmt.Sprintf(" (%.60q)", t.Spec.Description)
		}
		create := "skein token create --role " + t.Spec.Role
		if t.Spec.Namespace != "" {
			create += " -n " + t.Spec.Namespace
		}
		notes = append(notes, Note{
			Topic: Token, Text: "token " + name + " expires in " + duration.HumanDuration(left),
			Remedy: fmt.Sprintf("replace it with %q, and then revoke it", create),
		})
	}
	return notes, err
}
