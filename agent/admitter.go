package agent

import (
	"context"

	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/skein-dev/skein/agent/object"
)

// admitter gives the leader's controllers the API's webhooks. The API is created after the leader.
type admitter struct{ agent *Agent }

func (w admitter) MatchesCreate(obj object.Object) bool {
	return w.agent.api.Webhooks.MatchesCreate(obj)
}

func (w admitter) AdmitCreate(ctx context.Context, by user.Info, obj object.Object) (object.Object, error) {
	return w.agent.api.Webhooks.AdmitCreate(ctx, by, obj)
}
