package store

import (
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/consensus/state"
)

// editor returns a Writer.Can that allows what the role skein:edit allows, and otherwise returns
// denied.
func editor(denied error) func(authz.Attributes) error {
	empty := state.New()
	z := authz.New(func() *state.Store { return empty })
	return func(a authz.Attributes) error {
		if z.Allowed(authz.User{Groups: []string{authz.RoleGroup("edit", "")}}, a) {
			return nil
		}
		return denied
	}
}
