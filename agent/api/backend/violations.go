package backend

import (
	"context"
	"sync"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/consensus/state"
)

// violations holds what admission found in the objects of one request, until the request is audited.
type violations struct {
	mu       sync.Mutex
	byObject map[authz.Attributes]string
}

type violationsKey struct{}

func objectOf(a authz.Attributes) authz.Attributes {
	return authz.Action("", a.Group, a.Resource).In(a.Namespace, a.Name)
}

// noteViolation adds text to the request's audit entry for an object.
func noteViolation(ctx context.Context, key state.Key, text string) {
	v, ok := ctx.Value(violationsKey{}).(*violations)
	if !ok {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.byObject == nil {
		v.byObject = map[authz.Attributes]string{}
	}
	v.byObject[objectOf(authz.OnKey("", key))] = text
}

// violationOf returns the text that noteViolation stored for the object of an action, or "".
func violationOf(ctx context.Context, a authz.Attributes) string {
	v, ok := ctx.Value(violationsKey{}).(*violations)
	if !ok {
		return ""
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.byObject[objectOf(a)]
}
